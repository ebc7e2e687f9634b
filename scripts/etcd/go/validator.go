package main

// Records what clients and watchers see while the caller causes faults, and gives it to etcd's robustness validator.
//
// The validator skips watches and reads of old revisions unless it gets the list of applied writes, which etcd takes from its
// log files. Here every write puts a value that no other does. An answered write tells its revision, and each other revision is
// read before it is compacted. So the list owes nothing to the watches that it judges.

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

const (
	historyPrefix, historyEnd = "key/", "key0"
	historyKeys               = 8
	writersPerNode            = 2
	keptRevisions             = 600
	requestLimit              = 2 * time.Second
)

type history struct {
	clients  *client.ClientSet
	auditor  *clientv3.Client
	revision atomic.Int64 // a recent one
	values   atomic.Int64
	written  sync.Map // revision → the value that it has put
	audited  int64
}

func connect(addresses ...string) *clientv3.Client {
	return get(clientv3.New(clientv3.Config{Endpoints: addresses, Logger: zap.NewNop()}))
}

// persist repeats an attempt until it succeeds.
func persist(what string, attempt func(context.Context) error) {
	var err error
	succeeded := eventually(time.Minute, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
		defer cancel()
		err = attempt(ctx)
		return err == nil
	})
	want(succeeded, "%s: %v", what, err)
}

func validator() {
	h := &history{clients: client.NewSet(identity.NewIDProvider(), time.Now()), auditor: connect(endpoints()...), audited: 1}
	newClient := func(addresses ...string) *client.RecordingClient { return get(h.clients.NewClient(addresses)) }
	// The model needs a read of the empty store.
	first := newClient(endpoints()...)
	get(first.Range(context.Background(), historyPrefix, historyEnd, 0, 0, false))
	fmt.Println("seed", *seed)

	load, endLoad := context.WithTimeout(context.Background(), *duration)
	defer endLoad()
	watching, endWatching := context.WithCancel(context.Background())
	var writers, watchers sync.WaitGroup
	reached := make([]atomic.Int64, len(endpoints()))
	chances := rand.New(rand.NewPCG(*seed, 0))
	for node, address := range endpoints() {
		for range writersPerNode {
			chance := rand.New(rand.NewPCG(chances.Uint64(), 0))
			writers.Go(func() { h.work(load, newClient(address), chance) })
		}
		chance := rand.New(rand.NewPCG(chances.Uint64(), 0))
		watchers.Go(func() { h.watchBriefly(load, newClient(address), chance) })
		watchers.Go(func() { follow(watching, newClient(address), &reached[node]) })
	}
	writers.Go(func() { h.compact(load, newClient(endpoints()...)) })
	writers.Wait()
	fmt.Println("the load has ended at revision", h.revision.Load())
	for node := range reached {
		caughtUp := eventually(time.Minute, func() bool { return reached[node].Load() >= h.revision.Load() })
		want(caughtUp, "the watch on node %d stays at revision %d of %d", node+1, reached[node].Load(), h.revision.Load())
	}
	endWatching()
	watchers.Wait()
	persist("the last read", func(ctx context.Context) error {
		response, err := h.auditor.Get(ctx, historyPrefix)
		if err == nil {
			h.audit(response.Header.Revision)
		}
		return err
	})
	h.judge(first.Report(), h.clients.Reports())
}

func (h *history) work(load context.Context, c *client.RecordingClient, chance *rand.Rand) {
	modified := map[string]int64{}
	for ; load.Err() == nil; time.Sleep(10 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
		order := chance.Perm(historyKeys)
		key, other := fmt.Sprint(historyPrefix, order[0]), fmt.Sprint(historyPrefix, order[1])
		value := fmt.Sprint(h.values.Add(1))
		wrote := func(revision int64) {
			earlier, taken := h.written.LoadOrStore(revision, value)
			want(!taken || earlier == value, "the writes of %v and %s both have the revision %d", earlier, value, revision)
			h.revision.Store(revision)
		}
		commit := func(txn clientv3.Txn) {
			if response, err := txn.Commit(); err == nil && response.Succeeded {
				wrote(response.Header.Revision)
			}
		}
		// The client records each outcome, and the validator judges it.
		switch chance.IntN(8) {
		case 0, 1:
			if response, err := c.Put(ctx, key, value); err == nil {
				wrote(response.Header.Revision)
			}
		case 2:
			commit(c.Txn(ctx).Then(clientv3.OpPut(key, value), clientv3.OpDelete(other)))
		case 3, 4:
			if response, err := c.Range(ctx, key, "", 0, 0, false); err == nil {
				modified[key] = 0
				for _, row := range response.Kvs {
					modified[key] = row.ModRevision
				}
			}
			unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", modified[key])
			commit(c.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)))
		case 5:
			_, _ = c.Range(ctx, historyPrefix, historyEnd, 0, chance.Int64N(4), false)
		case 6:
			_, _ = c.RangeStream(ctx, historyPrefix, historyEnd, 0, 0, false)
		case 7:
			_, _ = c.Range(ctx, historyPrefix, historyEnd, h.pastRevision(chance), 0, false)
		}
		cancel()
	}
}

func (h *history) pastRevision(chance *rand.Rand) int64 {
	return max(1, h.revision.Load()-chance.Int64N(keptRevisions*3/2))
}

// follow watches all keys to the end, and skips only what is compacted.
func follow(ctx context.Context, c *client.RecordingClient, reached *atomic.Int64) {
	for next := int64(1); ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		for response := range c.Watch(ctx, historyPrefix, next, true, true, true) {
			for _, event := range response.Events {
				next = event.Kv.ModRevision + 1
				reached.Store(event.Kv.ModRevision)
			}
			next = max(next, response.CompactRevision)
		}
	}
}

// watchBriefly starts watches in the past, the present and the future, and asks for their progress.
func (h *history) watchBriefly(load context.Context, c *client.RecordingClient, chance *rand.Rand) {
	for ; load.Err() == nil; time.Sleep(50 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(load, time.Duration(200+chance.IntN(1500))*time.Millisecond)
		key := historyPrefix
		if chance.IntN(2) == 0 {
			key += fmt.Sprint(chance.IntN(historyKeys))
		}
		start := []int64{0, h.pastRevision(chance), h.revision.Load() + 20}[chance.IntN(3)]
		for range c.Watch(ctx, key, start, key == historyPrefix, true, chance.IntN(2) == 0) {
			if chance.IntN(20) == 0 {
				_ = c.RequestProgress(ctx)
			}
		}
		cancel()
	}
}

func (h *history) compact(load context.Context, c *client.RecordingClient) {
	for ; load.Err() == nil; time.Sleep(time.Second) {
		if revision := h.revision.Load() - keptRevisions; revision > h.audited {
			h.audit(revision)
			// The validator would take a single unanswered compaction for one that has not happened.
			persist("a compaction", func(ctx context.Context) error {
				if _, err := c.Compact(ctx, revision); !errors.Is(err, rpctypes.ErrCompacted) {
					return err
				}
				return nil
			})
		}
	}
}

// audit finds out which unanswered writes have made revisions up to this one.
func (h *history) audit(last int64) {
	for ; h.audited < last; h.audited++ {
		revision := h.audited + 1
		if _, known := h.written.Load(revision); known {
			continue
		}
		persist(fmt.Sprint("the read of revision ", revision), func(ctx context.Context) error {
			response, err := h.auditor.Get(ctx, historyPrefix, clientv3.WithPrefix(), clientv3.WithRev(revision), clientv3.WithMinModRev(revision))
			if err == nil {
				want(len(response.Kvs) == 1, "revision %d has put %v, and not one key", revision, response.Kvs)
				h.written.Store(revision, string(response.Kvs[0].Value))
			}
			return err
		})
	}
}

// appliedWrites also removes from the reports the unanswered writes that were not applied. The validator would keep those
// that delete a key which another write has deleted, and its search would not end.
func (h *history) appliedWrites(reports []report.ClientReport) (applied []model.EtcdRequest) {
	requests, unanswered := map[model.ValueOrHash]model.EtcdRequest{}, map[model.ValueOrHash]bool{}
	for _, one := range reports {
		for _, operation := range one.KeyValue {
			if request := operation.Input.(model.EtcdRequest); request.Type == model.Txn {
				value := request.Txn.OperationsOnSuccess[0].Put.Value
				requests[value] = request
				if operation.Output.(model.MaybeEtcdResponse).Error != "" {
					unanswered[value] = true
				}
			}
		}
	}
	appliedUnanswered := 0
	for revision := int64(2); revision <= h.audited; revision++ {
		text, _ := h.written.Load(revision)
		value := model.ToValueOrHash(text.(string))
		request, found := requests[value]
		want(found, "revision %d has put %q, which was not sent, or has been applied before", revision, text)
		delete(requests, value)
		applied = append(applied, request)
		if unanswered[value] {
			appliedUnanswered++
		}
	}
	for i := range reports {
		reports[i].KeyValue = slices.DeleteFunc(reports[i].KeyValue, func(operation porcupine.Operation) bool {
			request := operation.Input.(model.EtcdRequest)
			if request.Type != model.Txn {
				return false
			}
			value := request.Txn.OperationsOnSuccess[0].Put.Value
			_, notApplied := requests[value]
			return notApplied && unanswered[value]
		})
	}
	fmt.Printf("%d writes were applied; %d got no answer, and %d of those were applied\n", len(applied), len(unanswered), appliedUnanswered)
	return applied
}

func (h *history) judge(emptyRead report.ClientReport, reports []report.ClientReport) {
	applied := h.appliedWrites(reports)
	var operations, watches, events, promises int
	var longest model.WatchOperation
	for _, one := range reports {
		operations, watches = operations+len(one.KeyValue), watches+len(one.Watch)
		for _, watch := range one.Watch {
			for _, response := range watch.Responses {
				events += len(response.Events)
				if response.IsProgressNotify {
					promises++
				}
			}
			if len(watch.Responses) > len(longest.Responses) {
				longest = watch
			}
		}
	}
	fmt.Printf("%d operations; %d watches with %d events and %d progress notifications\n", operations, watches, events, promises)
	want(len(applied) >= 100 && events >= len(applied) && promises > 0, "the history is too thin")
	check := func(log *zap.Logger, reports ...report.ClientReport) validate.RobustnessResult {
		return validate.ValidateAndReturnVisualize(log, validate.Config{}, reports, applied, time.Minute)
	}
	result := check(get(zap.NewDevelopment(zap.IncreaseLevel(zap.WarnLevel), zap.AddStacktrace(zap.FatalLevel))), reports...)
	// A part that was skipped has no error, but no success either.
	for _, part := range []validate.Result{result.Linearization.Result, result.Watch, result.Serializable} {
		want(part.Status == validate.Success, "the validator does not accept the history: %v", result.Error())
	}
	fmt.Println("the validator accepts the history")

	middle := len(longest.Responses) / 2
	middle += slices.IndexFunc(longest.Responses[middle:], func(r model.WatchResponse) bool { return len(r.Events) > 0 })
	longest.Responses[middle].Events = longest.Responses[middle].Events[1:]
	result = check(zap.NewNop(), emptyRead, report.ClientReport{Watch: []model.WatchOperation{longest}})
	want(result.Watch.Status == validate.Failure, "the validator does not notice a removed event")
	fmt.Println("without that one event, it rejects it:", result.Watch.Message)
}
