package main

// What the last node of three does when the others are gone, and when they are back.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

const (
	outageLimit = 3 * time.Minute
	// Longer than either server waits for a majority.
	patience = 15 * time.Second
	gaveUp   = "gave up"
)

var (
	memberList   = method{"etcdserverpb.Cluster/MemberList", "cluster/member/list", &pb.MemberListResponse{}}
	memberStatus = method{"etcdserverpb.Maintenance/Status", "maintenance/status", &pb.StatusResponse{}}
	authStatus   = method{"etcdserverpb.Auth/AuthStatus", "auth/status", &pb.AuthStatusResponse{}}
	healthCheck  = method{"grpc.health.v1.Health/Check", "", &healthpb.HealthCheckResponse{}}

	// etcd's code and text depend on where the call has waited. Quorate always says `request timed out`.
	waitedInVain = regexp.MustCompile(`^(Unavailable|Unknown|DeadlineExceeded|503|504).*(request timed out|no leader|context deadline exceeded)`)
	// Quorate needs no majority for these, which etcd does.
	answeredAlone = []method{memberList, alarm, authStatus, authenticate}

	probes = []string{
		"/version", "/health", "/health?serializable=true", "/livez", "/livez/serializable_read",
		"/readyz", "/readyz?exclude=linearizable_read", "/readyz/linearizable_read", "/readyz/serializable_read",
	}
)

type call struct {
	method
	request proto.Message
}

// manner names what a context demands, for the report.
func manner(ctx context.Context) string {
	if headers, _ := metadata.FromOutgoingContext(ctx); len(headers["hasleader"]) > 0 {
		return " with hasleader"
	}
	return ""
}

// order has the script that owns the processes do something. It is at the other end of the standard input, which is a socket.
func order(words ...any) {
	get(fmt.Fprintln(os.Stdin, words...))
	get(os.Stdin.Read(make([]byte, 1)))
}

func statusOf(s *server) *pb.StatusResponse {
	found, _ := s.call(memberStatus, &pb.StatusRequest{}).message.(*pb.StatusResponse)
	return found
}

// memberThat returns the index of the leader, or of a follower.
func memberThat(members []*server, leads bool) (index int) {
	want(eventually(callLimit, func() bool {
		index = slices.IndexFunc(members, func(s *server) bool {
			now := statusOf(s)
			return now.GetLeader() != 0 && (now.Leader == now.Header.MemberId) == leads
		})
		return index >= 0
	}), "%s has no leader", members[0].address)
	return index
}

// A held stream is one that is opened before the outage.
type held struct {
	what    string
	send    [2]func()
	answers [2]chan answer
}

func (c *comparer) hold(ctx context.Context, name string, request, response proto.Message) *held {
	h := &held{what: name + manner(ctx)}
	for i, s := range c.servers() {
		h.answers[i] = make(chan answer, 16)
		stream := get(s.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, "/"+name))
		// A failure to send shows when receiving.
		h.send[i] = func() { _ = stream.SendMsg(request) }
		h.send[i]()
		if _, ok := request.(*electionpb.LeaderRequest); ok {
			must(stream.CloseSend())
		}
		go func() {
			for err := error(nil); err == nil; {
				next := response.ProtoReflect().New().Interface()
				err = stream.RecvMsg(next)
				h.answers[i] <- answerOf(next, err)
			}
		}()
	}
	c.next(h, "at its start", patience)
	return h
}

// next compares what each side of the stream gives next, if anything.
func (c *comparer) next(h *held, when string, limit time.Duration) {
	var answers [2]answer
	var group sync.WaitGroup
	for i := range answers {
		group.Go(func() {
			select {
			case answers[i] = <-h.answers[i]:
			case <-time.After(limit):
				answers[i] = answer{tree: map[string]any{"failure": "nothing"}, text: "nothing"}
			}
		})
	}
	group.Wait()
	c.counted["a stream "+when]++
	c.judge(h.what+" "+when, "", answers[0], answers[1])
}

// outages has a leader and a follower survive, one beside nodes that are killed and one beside nodes that hang.
func (c *comparer) outages() []func() {
	first := c.percent(50)
	return []func(){c.program, func() { c.outage("kill", first) }, c.program, func() { c.outage("pause", !first) }, c.program}
}

func (c *comparer) outage(fault string, survivorLeads bool) {
	survivors := [2]int{memberThat(c.clusters[0], survivorLeads), memberThat(c.clusters[1], survivorLeads)}
	c.tested, c.reference = c.clusters[0][survivors[0]], c.clusters[1][survivors[1]]
	fmt.Printf("%s of two nodes; the third has led: %v\n", fault, survivorLeads)
	plain, cancel := context.WithTimeout(context.Background(), outageLimit)
	defer cancel()
	strict := clientv3.WithRequireLeader(plain)

	c.revokeLeases()
	c.grantLeases()
	defer c.revokeLeases()
	by := func(lease int64) *lockpb.LockRequest { return &lockpb.LockRequest{Name: []byte("mutex"), Lease: lease} }
	c.both(lock, by(1))
	waiters := []*waiter{c.enqueueUntil(plain, lock, by(2)), c.enqueueUntil(strict, lock, by(256))}
	office := c.both(campaign, &electionpb.CampaignRequest{Name: []byte("office"), Lease: 1}).message.(*electionpb.CampaignResponse).Leader
	hold := func(ctx context.Context) []*held {
		create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: office.Key}}
		return []*held{
			c.hold(ctx, leaseKeepAlive.name, &pb.LeaseKeepAliveRequest{ID: 1}, leaseKeepAlive.response),
			c.hold(ctx, "etcdserverpb.Watch/Watch", &pb.WatchRequest{RequestUnion: create}, &pb.WatchResponse{}),
			c.hold(ctx, "v3electionpb.Election/Observe", &electionpb.LeaderRequest{Name: office.Name}, leader.response),
		}
	}
	lasting, ending := hold(plain), hold(strict)
	before := c.openWatches()
	defer before.close()
	before.create(&pb.WatchCreateRequest{Key: everything.Key, RangeEnd: everything.RangeEnd})
	c.compareProbes("with a majority")

	order(fault, survivors[0], survivors[1])
	var noticed [2]answer
	for i, s := range c.servers() {
		holds := eventually(patience, func() bool { now := statusOf(s); return now != nil && now.Leader == 0 })
		noticed[i] = answer{tree: holds, text: show(statusOf(s))}
	}
	c.judge("Status without a majority", "", noticed[0], noticed[1])
	for _, h := range ending {
		c.next(h, "when the majority is lost", patience)
	}
	during := c.openWatches()
	defer during.close()
	for _, w := range []*watches{before, during} {
		for range 8 {
			request := c.watchRequest()
			// Nothing can be written now to reach a later revision.
			request.StartRevision = min(request.StartRevision, c.revision)
			w.create(request)
		}
		w.cancel(1 + c.Int64N(4))
		w.settle()
	}
	c.compareAtOnce(plain, strict, c.callsThatChangeNothing())
	c.compareProbes("without a majority")
	for _, h := range lasting {
		c.next(h, "while the majority is lost", 100*time.Millisecond)
	}

	order("recover")
	c.both(proclaim, &electionpb.ProclaimRequest{Leader: office, Value: []byte("back")})
	for _, send := range lasting[0].send {
		send()
	}
	for _, h := range lasting {
		c.next(h, "when the majority is back", patience)
	}
	for i, w := range waiters {
		c.both(unlock, &lockpb.UnlockRequest{Key: fmt.Appendf(nil, "mutex/%x", i+1)})
		c.finish(w)
	}
	for range 20 {
		c.both(kvPut, &pb.PutRequest{Key: c.key()})
	}
	before.settle()
	during.settle()
	c.compareProbes("with a majority")
}

// callsThatChangeNothing has every method. A write that has timed out may still be applied, and on one side only.
func (c *comparer) callsThatChangeNothing() []call {
	absent, noLease := []byte("absent"), int64(99)
	deposed := &electionpb.LeaderKey{Name: absent, Key: absent, Rev: 1, Lease: noLease}
	put := &pb.PutRequest{Key: absent, Lease: noLease}
	calls := []call{
		{kvPut, put},
		{kvPut, &pb.PutRequest{}},
		{kvDeleteRange, &pb.DeleteRangeRequest{Key: absent}},
		{kvTxn, &pb.TxnRequest{Success: []*pb.RequestOp{putOp(put)}}},
		{kvCompact, &pb.CompactionRequest{Revision: c.revision + 1000}},
		{leaseGrant, &pb.LeaseGrantRequest{ID: 1, TTL: 3600}},
		{leaseRevoke, &pb.LeaseRevokeRequest{ID: noLease}},
		{leaseKeepAlive, &pb.LeaseKeepAliveRequest{ID: 1}},
		{leaseTTL, &pb.LeaseTimeToLiveRequest{ID: 1}},
		{leaseLeases, &pb.LeaseLeasesRequest{}},
		{lock, &lockpb.LockRequest{Name: absent, Lease: noLease}},
		{unlock, &lockpb.UnlockRequest{Key: absent}},
		{campaign, &electionpb.CampaignRequest{Name: absent, Lease: noLease}},
		{proclaim, &electionpb.ProclaimRequest{Leader: deposed}},
		{leader, &electionpb.LeaderRequest{Name: []byte("office")}},
		{resign, &electionpb.ResignRequest{Leader: deposed}},
		{memberList, &pb.MemberListRequest{}},
		{memberList, &pb.MemberListRequest{Linearizable: true}},
		{memberStatus, &pb.StatusRequest{}},
		{alarm, &pb.AlarmRequest{}},
		{authStatus, &pb.AuthStatusRequest{}},
		{authenticate, &pb.AuthenticateRequest{Name: "nobody", Password: "none"}},
		{healthCheck, &healthpb.HealthCheckRequest{}},
	}
	for i := range 24 {
		whole, streamed := c.rangeRequest(), c.streamRequest()
		whole.Serializable, streamed.Serializable = i%4 != 0, i%4 != 0
		// With those of the locks there are too many keys for etcd's sort to keep ties in order.
		whole.SortTarget = pb.RangeRequest_KEY
		txn := &pb.TxnRequest{Compare: []*pb.Compare{c.comparison()}, Success: []*pb.RequestOp{rangeOp(whole)}}
		calls = append(calls, call{kvRange, whole}, call{kvRangeStream, streamed}, call{kvTxn, txn})
	}
	return calls
}

// compareAtOnce sends each call with and without hasleader, and some by JSON too. Many take seconds to fail.
func (c *comparer) compareAtOnce(plain, strict context.Context, calls []call) {
	type exchange struct {
		what, request string
		answers       [2]answer
		mayAnswer     bool
	}
	var all []*exchange
	var group sync.WaitGroup
	start := func(ctx context.Context, what string, one call, send func(context.Context, *server) answer) {
		e := &exchange{what: what + manner(ctx) + " without a majority", request: show(one.request)}
		e.mayAnswer = manner(ctx) == "" && slices.Contains(answeredAlone, one.method)
		all = append(all, e)
		for i, s := range c.servers() {
			group.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, patience)
				defer cancel()
				e.answers[i] = essence(ctx, send(ctx, s))
			})
		}
	}
	for _, one := range calls {
		for _, ctx := range []context.Context{plain, strict} {
			start(ctx, one.name, one, func(ctx context.Context, s *server) answer { return s.callUntil(ctx, one.method, one.request) })
		}
		if one.method == kvPut || one.method == kvRange {
			body := string(get(protojson.Marshal(one.request)))
			start(plain, "JSON "+one.path, one, func(ctx context.Context, s *server) answer {
				return s.postUntil(ctx, "/v3/"+one.path, "application/json", body, 1)
			})
		}
	}
	group.Wait()
	for _, e := range all {
		c.counted["a call without a majority"]++
		if !e.mayAnswer || e.answers[1].tree != gaveUp {
			c.judge(e.what, e.request, e.answers[0], e.answers[1])
		}
	}
}

// essence keeps only what clients act on, of an answer that describes the server itself or says that it has waited in vain.
func essence(ctx context.Context, got answer) answer {
	if ctx.Err() != nil {
		return answerOf(nil, errors.New("no answer"))
	}
	if got.message == nil && manner(ctx) == "" && waitedInVain.MatchString(got.text) {
		got.tree = gaveUp
	}
	switch response := got.message.(type) {
	case *pb.StatusResponse:
		got.tree = map[string]any{"errors": fmt.Sprint(response.Errors), "revision": response.Header.Revision}
	case *pb.MemberListResponse:
		got.tree = map[string]any{"members": len(response.Members)}
	}
	return got
}

func (c *comparer) compareProbes(when string) {
	answers := map[string]*[2]answer{}
	var group sync.WaitGroup
	for _, path := range probes {
		pair := new([2]answer)
		answers[path] = pair
		for i, s := range c.servers() {
			group.Go(func() {
				response, err := web.Get("http://" + s.address + path)
				if err != nil {
					pair[i] = answerOf(nil, err)
					return
				}
				response.Body.Close()
				pair[i] = answer{tree: response.StatusCode, text: response.Status}
			})
		}
	}
	group.Wait()
	for _, path := range slices.Sorted(maps.Keys(answers)) {
		c.counted["a probe "+when]++
		c.judge("GET "+path+" "+when, "", answers[path][0], answers[path][1])
	}
}
