package main

// Watches are compared by what each has received, whichever way the server has grouped the events.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

const watchLimit = 5 * time.Second

type watchStream struct {
	pb.Watch_WatchClient
	sync.Mutex
	server    *server
	received  map[int64][]answer // by watch id, since the last comparison
	delivered map[int64]int64    // the last revision that each watch has received in full
	largest   map[int64]int      // the bytes of its largest response
	created   []*pb.WatchResponse
	cancels   int
	progress  int64
}

func openWatchStream(ctx context.Context, s *server) *watchStream {
	w := &watchStream{
		Watch_WatchClient: get(pb.NewWatchClient(s.conn).Watch(s.signed(ctx))),
		server:            s,
		received:          map[int64][]answer{},
		delivered:         map[int64]int64{},
		largest:           map[int64]int{},
	}
	go func() {
		for ended := false; !ended; {
			response, err := w.Recv()
			w.Lock()
			if ended = err != nil; ended {
				w.received[-1] = append(w.received[-1], answerOf(nil, err))
			} else {
				w.record(response)
			}
			w.Unlock()
		}
	}()
	return w
}

func (w *watchStream) record(r *pb.WatchResponse) {
	id := r.WatchId
	w.largest[id] = max(w.largest[id], proto.Size(r))
	add := func(a answer) { w.received[id] = append(w.received[id], a) }
	switch {
	case r.Created:
		w.created = append(w.created, r)
		w.delivered[id] = 0
		add(answerOf(r, nil))
	case r.Canceled:
		w.cancels++
		add(answerOf(r, nil))
	case len(r.Events) > 0:
		first, last := r.Events[0].Kv.ModRevision, r.Events[len(r.Events)-1].Kv.ModRevision
		if first <= w.delivered[id] || last > r.Header.GetRevision() {
			add(answerOf(nil, fmt.Errorf("revisions %d to %d after %d, with the header %d", first, last, w.delivered[id], r.Header.GetRevision())))
		}
		if !r.Fragment {
			w.delivered[id] = last
		}
		for _, event := range r.Events {
			add(answerOf(event, nil))
		}
	case id == -1:
		w.progress = r.Header.GetRevision()
	default:
		add(answerOf(r, nil))
	}
}

func (w *watchStream) await(limit time.Duration, holds func(*watchStream) bool) bool {
	return eventually(limit, func() bool {
		w.Lock()
		defer w.Unlock()
		return holds(w)
	})
}

func (w *watchStream) take(id int64) answer {
	var trees []any
	var texts []string
	for _, one := range w.received[id] {
		trees, texts = append(trees, one.tree), append(texts, "{"+one.text+"}")
	}
	delete(w.received, id)
	return answer{tree: trees, text: strings.Join(texts, " ")}
}

// watches has one stream to each server.
type watches struct {
	*comparer
	streams [2]*watchStream // the reference comes second
	close   func()
	live    map[int64]*pb.WatchCreateRequest
	asked   map[int64]string // what was sent about each id, for the report
	broken  bool             // the streams are out of step
}

func (c *comparer) openWatches() *watches {
	ctx, cancel := context.WithCancel(context.Background())
	streams := [2]*watchStream{openWatchStream(ctx, c.tested), openWatchStream(ctx, c.reference)}
	return &watches{comparer: c, streams: streams, close: cancel, live: map[int64]*pb.WatchCreateRequest{}, asked: map[int64]string{}}
}

func (w *watches) send(request *pb.WatchRequest) {
	for _, stream := range w.streams {
		// A failure to send shows when receiving.
		_ = stream.Send(request)
	}
}

// expect waits for both streams. What one of them lacks shows in the next comparison.
func (w *watches) expect(holds func(*watchStream) bool) {
	want(w.streams[1].await(callLimit, holds), "etcd's watch did not answer as expected, with the seed %d", *seed)
	w.broken = w.broken || !w.streams[0].await(watchLimit, holds)
}

func (w *watches) counts() (created, cancels int) {
	reference := w.streams[1]
	reference.Lock()
	defer reference.Unlock()
	return len(reference.created), reference.cancels
}

func (w *watches) create(request *pb.WatchCreateRequest) {
	w.counted["Watch"]++
	if *mode == "spread" {
		// A watch begins at the revision of its own node.
		for _, stream := range w.streams {
			revisionOf(stream.server)
		}
	}
	created, cancels := w.counts()
	w.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}})
	var response *pb.WatchResponse
	w.expect(func(s *watchStream) bool {
		if s == w.streams[1] && len(s.created) > created {
			response = s.created[created]
		}
		return len(s.created) > created
	})
	id := response.WatchId
	w.asked[id] = fmt.Sprintf("create {%s} at revision %d, compacted at %d", show(request), w.revision, w.compacted)
	if response.Canceled {
		w.compareReceived(id)
		return
	}
	w.live[id] = request
	if request.StartRevision != 0 && request.StartRevision < w.compacted {
		w.expect(func(s *watchStream) bool { return s.cancels > cancels })
		// etcd answers no progress request on this stream until the client has canceled the watch too.
		w.cancelNow(id)
	}
}

func (w *watches) cancel(id int64) {
	w.settle()
	w.cancelNow(id)
}

func (w *watches) cancelNow(id int64) {
	_, cancels := w.counts()
	w.asked[id] += "; cancel"
	w.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}})
	if w.live[id] != nil {
		w.expect(func(s *watchStream) bool { return s.cancels > cancels })
		delete(w.live, id)
		w.compareReceived(id)
	}
}

// settle waits until both servers promise that they have sent all events, and compares them.
func (w *watches) settle() {
	for _, id := range slices.Sorted(maps.Keys(w.live)) {
		// There is no progress before a watch's start.
		for w.revision < w.live[id].StartRevision {
			w.both(kvPut, &pb.PutRequest{Key: []byte("a")})
		}
	}
	if w.broken || w.diverged {
		return
	}
	for _, stream := range w.streams {
		caughtUp := len(w.live) == 0 || eventually(watchLimit, func() bool {
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
			return stream.await(20*time.Millisecond, func(s *watchStream) bool { return s.progress == w.revision })
		})
		if !caughtUp {
			w.broken = true
			w.judge("Watch progress", fmt.Sprint(w.live), answer{tree: false, text: "none"}, answer{tree: true, text: fmt.Sprint(w.revision)})
		}
	}
	ids := map[int64]bool{}
	for _, stream := range w.streams {
		stream.Lock()
		// A watch that is made later must not count on this promise.
		stream.progress = 0
		for id := range stream.received {
			ids[id] = true
		}
		stream.Unlock()
	}
	for id := range ids {
		w.compareReceived(id)
	}
}

func (w *watches) compareReceived(id int64) {
	var answers [2]answer
	for i, stream := range w.streams {
		stream.Lock()
		answers[i] = stream.take(id)
		stream.Unlock()
	}
	w.counted["watch responses and events"] += len(answers[1].tree.([]any))
	w.judge("Watch", w.asked[id], answers[0], answers[1])
}
