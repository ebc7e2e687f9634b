package main

// The same loads on the cluster under test and on etcd, one after the other. It reports, and judges no speed.

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var (
	listedKeys         = flag.Int("keys", 100_000, "how many keys to list")
	compactedRevisions = flag.Int("revisions", 1_000_000, "how many old versions to compact")
	chosenLoads        = flag.String("only", "", "a regular expression for the names of the loads to run")
)

const (
	callers      = 64
	watcherCount = 1000
	batchLength  = 100
	usedKeys     = 10_000
)

var payload = strings.Repeat("v", 512)

// A pool has one connection to each node.
type pool []*clientv3.Client

func (p pool) of(caller int) *clientv3.Client { return p[caller%len(p)] }

func bench() {
	var pools [2]pool
	for i, list := range []string{*endpointList, *referenceList} {
		for address := range strings.SplitSeq(list, ",") {
			pools[i] = append(pools[i], connect(address))
		}
	}
	fmt.Printf("%-52s %10s %10s %7s  %s\n", "load", "tested", "etcd", "ratio", "aim")
	for _, load := range []struct {
		name, aim string
		measure   func(pool) float64
	}{
		{"puts a second", "ratio 2 or more", puts},
		{"compare-and-puts a second", "ratio 2 or more", compareAndPuts},
		{"linearizable gets a second", "ratio 2 or more", gets},
		{fmt.Sprintf("keys a second, listing %d in pages of 500", *listedKeys), "ratio 1 or more", pagedLists},
		{"p99 delay of an event in ms, with 1,000 watchers", "ratio 1 or less", eventDelay},
		{fmt.Sprintf("share of puts while compacting %d versions", *compactedRevisions), "tested 0.9 or more", putsDuringCompaction},
	} {
		if !regexp.MustCompile(*chosenLoads).MatchString(load.name) {
			continue
		}
		tested, reference := load.measure(pools[0]), load.measure(pools[1])
		fmt.Printf("%-52s %10.2f %10.2f %7.2f  %s\n", load.name, tested, reference, tested/reference, load.aim)
	}
}

// rate is how often a second all callers together complete the call.
func rate(limit time.Duration, call func(caller int)) float64 {
	var count atomic.Int64
	var group sync.WaitGroup
	began := time.Now()
	for caller := range callers {
		group.Go(func() {
			for time.Since(began) < limit {
				call(caller)
				count.Add(1)
			}
		})
	}
	group.Wait()
	return float64(count.Load()) / time.Since(began).Seconds()
}

func someKey() string { return fmt.Sprintf("put/%08d", rand.IntN(usedKeys)) }

func puts(p pool) float64 {
	return rate(*duration, func(caller int) { get(p.of(caller).Put(context.Background(), someKey(), payload)) })
}

func gets(p pool) float64 {
	p.fill("put/", usedKeys, usedKeys, payload)
	return rate(*duration, func(caller int) { get(p.of(caller).Get(context.Background(), someKey())) })
}

func compareAndPuts(p pool) float64 {
	var revisions [callers]int64
	return rate(*duration, func(caller int) {
		key := fmt.Sprint("compare/", caller)
		unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", revisions[caller])
		response := get(p.of(caller).Txn(context.Background()).If(unchanged).Then(clientv3.OpPut(key, payload)).Else(clientv3.OpGet(key)).Commit())
		want(response.Succeeded, "%s has changed by itself", key)
		revisions[caller] = response.Header.Revision
	})
}

// fill writes so many versions, in turn to so many keys, and returns the revision after them.
func (p pool) fill(prefix string, versions, keys int, value string) int64 {
	const writers = 8
	var group sync.WaitGroup
	for writer := range writers {
		group.Go(func() {
			for first := writer * batchLength; first < versions; first += writers * batchLength {
				var batch []clientv3.Op
				for number := first; number < min(first+batchLength, versions); number++ {
					batch = append(batch, clientv3.OpPut(fmt.Sprintf("%s%08d", prefix, number%keys), value))
				}
				get(p.of(writer).Txn(context.Background()).Then(batch...).Commit())
			}
		})
	}
	group.Wait()
	return get(p[0].Get(context.Background(), prefix)).Header.Revision
}

// list asks the nodes in turn for the pages, as Go's client does.
func (p pool) list(revision int64) {
	count := 0
	for turn, next, more := 0, "list/", true; more; turn++ {
		page := get(p.of(turn).Get(context.Background(), next, clientv3.WithRange("list0"), clientv3.WithLimit(500), clientv3.WithRev(revision)))
		count += len(page.Kvs)
		next, more = string(page.Kvs[len(page.Kvs)-1].Key)+"\x00", page.More
	}
	want(count == *listedKeys, "a list has %d keys", count)
}

func pagedLists(p pool) float64 {
	revision := p.fill("list/", *listedKeys, *listedKeys, payload)
	began, lists := time.Now(), 0
	for ; time.Since(began) < *duration; lists++ {
		pool{p.of(lists)}.list(revision)
	}
	return float64(lists**listedKeys) / time.Since(began).Seconds()
}

// eventDelay is measured from the start of a put. All watchers watch its key, and there are at most 20 puts a second.
func eventDelay(p pool) float64 {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	began := time.Now()
	delays := make([][]time.Duration, watcherCount)
	var group sync.WaitGroup
	for watcher := range watcherCount {
		responses := p.of(watcher).Watch(ctx, "watched", clientv3.WithCreatedNotify())
		<-responses
		group.Go(func() {
			for response := range responses {
				for _, event := range response.Events {
					if len(event.Kv.Value) == 0 {
						return
					}
					delays[watcher] = append(delays[watcher], time.Since(began)-time.Duration(get(strconv.Atoi(string(event.Kv.Value)))))
				}
			}
		})
	}
	sent := 0
	for end := time.Now().Add(*duration); time.Now().Before(end); sent++ {
		get(p.of(sent).Put(ctx, "watched", fmt.Sprint(int64(time.Since(began)))))
		time.Sleep(50 * time.Millisecond)
	}
	get(p[0].Delete(ctx, "watched"))
	time.AfterFunc(time.Minute, cancel)
	group.Wait()
	all := slices.Sorted(slices.Values(slices.Concat(delays...)))
	want(len(all) == sent*watcherCount, "%d of %d events have arrived", len(all), sent*watcherCount)
	return all[len(all)*99/100].Seconds() * 1000
}

// putsDuringCompaction compares the time just after the request with that just before. The versions are written 100 to a revision.
func putsDuringCompaction(p pool) float64 {
	revision := p.fill("old/", *compactedRevisions, 10_000, payload[:64])
	// The engines still flush and compact what was just written, which would slow down the puts before the request too.
	time.Sleep(*duration)
	before := puts(p)
	get(p[0].Compact(context.Background(), revision))
	return puts(p) / before
}
