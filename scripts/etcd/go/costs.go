package main

// The processor time that many watches and paged lists take, in all nodes of the cluster under test and of etcd. It judges nothing.

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var processLists = [2]*string{
	flag.String("pids", "", "the process of each node under test, with commas"),
	flag.String("reference-pids", "", "that of each node of etcd"),
}

// A meter measures one cluster.
type meter struct {
	pool
	pids  []string
	names []string
	costs []time.Duration
}

func costs() {
	var meters [2]meter
	for i, list := range []string{*endpointList, *referenceList} {
		m := &meters[i]
		for address := range strings.SplitSeq(list, ",") {
			m.pool = append(m.pool, connect(address))
		}
		m.pids = strings.Split(*processLists[i], ",")
	}
	fmt.Printf("%-66s %8s %8s %7s\n", "seconds of processor time", "tested", "etcd", "ratio")
	for _, load := range []func(*meter){(*meter).resumes, (*meter).createsAndCancels, (*meter).deletes, (*meter).pages} {
		for i := range meters {
			meters[i].names, meters[i].costs = nil, nil
			load(&meters[i])
		}
		for row, name := range meters[0].names {
			tested, reference := meters[0].costs[row].Seconds(), meters[1].costs[row].Seconds()
			fmt.Printf("%-66s %8.3f %8.3f %7.2f\n", name, tested, reference, tested/reference)
		}
	}
}

// spent leaves out threads that have ended. In return it is exact, while a process's own figure has steps of 10 ms.
func (m *meter) spent() map[string]time.Duration {
	byThread := map[string]time.Duration{}
	for _, pid := range m.pids {
		for _, path := range get(filepath.Glob("/proc/" + pid + "/task/*/schedstat")) {
			var running time.Duration
			if text, err := os.ReadFile(path); err == nil {
				get(fmt.Sscan(string(text), &running))
				byThread[path] = running
			}
		}
	}
	return byThread
}

func (m *meter) costOf(work func()) (cost time.Duration) {
	before := m.spent()
	work()
	for thread, now := range m.spent() {
		cost += now - before[thread]
	}
	return cost
}

// measure first lets the nodes finish what earlier writes have left to do.
func (m *meter) measure(name string, work func()) {
	const look = 200 * time.Millisecond
	eventually(3*time.Second, func() bool { return m.costOf(func() { time.Sleep(look) }) < look/10 })
	m.names, m.costs = append(m.names, name), append(m.costs, m.costOf(work))
}

// A watchSet has watches of single keys on the first node, equally many on each of its streams.
type watchSet struct {
	streams   []pb.Watch_WatchClient
	perStream int
	close     func()
}

func (m *meter) watchSet(streams, perStream int) *watchSet {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	w := &watchSet{perStream: perStream, close: cancel}
	for range streams {
		w.streams = append(w.streams, get(pb.NewWatchClient(m.pool[0].ActiveConnection()).Watch(ctx)))
	}
	return w
}

func (w *watchSet) sendEach(request func(number int) *pb.WatchRequest) {
	go func() {
		for number := range len(w.streams) * w.perStream {
			must(w.streams[number/w.perStream].Send(request(number)))
		}
	}()
}

func (w *watchSet) create(prefix string, start int64) {
	w.sendEach(func(number int) *pb.WatchRequest {
		create := &pb.WatchCreateRequest{Key: fmt.Appendf(nil, "%s%08d", prefix, number), StartRevision: start}
		return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
	})
}

// await returns when each watch has had such a response.
func (w *watchSet) await(counts func(*pb.WatchResponse) bool) {
	for _, stream := range w.streams {
		for missing := w.perStream; missing > 0; {
			if response := get(stream.Recv()); counts(response) {
				missing--
			} else {
				want(!response.Canceled, "a watch is cancelled: %v", response)
			}
		}
	}
}

func hasEvents(response *pb.WatchResponse) bool { return len(response.Events) > 0 }

func (m *meter) resumes() {
	const watched = 500
	resume := func(name string, start int64, streams, perStream int) {
		w := m.watchSet(streams, perStream)
		defer w.close()
		m.measure(name, func() { w.create("quiet/", start); w.await(hasEvents) })
	}
	early := m.fill("busy/", batchLength, 1000, "")
	late := m.fill("busy/", 30_000, 1000, "")
	m.fill("busy/", 20_000, 1000, "")
	m.fill("quiet/", watched, watched, "")
	resume("1 watch resumes behind 50,000 events of other keys", early+1, 1, 1)
	resume("200 watches on one stream do", early+1, 1, 200)
	resume("500 streams with a watch each resume behind 20,000 events", late+1, watched, 1)
}

func (m *meter) createsAndCancels() {
	w := m.watchSet(1, 20_000)
	defer w.close()
	m.measure("20,000 watches are created on one stream", func() { w.create("idle/", 0); w.await((*pb.WatchResponse).GetCreated) })
	m.measure("they are cancelled", func() {
		w.sendEach(func(number int) *pb.WatchRequest {
			return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: int64(number)}}}
		})
		w.await((*pb.WatchResponse).GetCanceled)
	})
}

func (m *meter) deletes() {
	remove := func(name string, keys, valueBytes, streams, perStream int) {
		prefix := fmt.Sprintf("deleted/%d/", len(m.names))
		m.fill(prefix, keys, keys, strings.Repeat("v", valueBytes))
		w := m.watchSet(streams, perStream)
		defer w.close()
		w.create(prefix, 0)
		w.await((*pb.WatchResponse).GetCreated)
		m.measure(name, func() {
			get(m.pool[0].Delete(context.Background(), prefix, clientv3.WithPrefix()))
			w.await(hasEvents)
			// So that each node has applied it.
			for _, client := range m.pool {
				get(client.Get(context.Background(), prefix))
			}
		})
	}
	remove("a prefix is deleted, with a watch on each of 2,000 keys", 2000, 0, 1, 2000)
	remove("the same with 20,000", 20_000, 0, 1, 20_000)
	remove("20,000 keys of 1 KB are deleted, of which 500 streams watch one", 20_000, 1000, 500, 1)
}

func (m *meter) pages() {
	m.fill("list/", *listedKeys, *listedKeys, "")
	for _, nodes := range []pool{m.pool[:1], m.pool} {
		// A new revision, of which no node remembers a count.
		revision := get(m.pool[0].Put(context.Background(), "list/00000000", "")).Header.Revision
		name := fmt.Sprintf("%d keys are listed in pages of 500, through %d of the nodes", *listedKeys, len(nodes))
		m.measure(name, func() { nodes.list(revision) })
	}
}
