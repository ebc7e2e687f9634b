package main

// The same requests go to the cluster under test and to a real etcd, and must get the same answers.

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

var (
	programs  = flag.Int("programs", 40, "how many random programs to compare")
	mode      = flag.String("mode", "plain", "of the comparison: plain, spread, tokens or outage")
	testsEtcd = flag.Bool("on-etcd", false, "the cluster under test is etcd too")
)

const (
	stepsPerProgram = 200
	// Quorate's own limits, which are lower than etcd's.
	keyBytesMax = 8 << 10
	nestingMax  = 48
)

var everything = &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}

type comparer struct {
	generator
	clusters          [2][]*server // the reference comes second
	tested, reference *server
	user              string // who sends the next calls, if not root
	diverged          bool   // the two stores no longer hold the same
	counted           map[string]int
	differences       map[string]int    // by their kind
	examples          map[string]string // the shortest of each kind
	// Revisions that may have deleted and put one key. After a compaction at such a one, a read of that key ends etcd 3.7.4.
	fragile map[int64]bool
}

func compare() {
	fmt.Println("seed", *seed)
	c := &comparer{
		generator: generator{Rand: rand.New(rand.NewPCG(*seed, 0)), revision: 1},
		counted:   map[string]int{}, differences: map[string]int{}, examples: map[string]string{}, fragile: map[int64]bool{},
	}
	for i, list := range []string{*endpointList, *referenceList} {
		for address := range strings.SplitSeq(list, ",") {
			c.clusters[i] = append(c.clusters[i], dial(address))
		}
	}
	parts := []func(){c.emptyStore, c.badInput, c.ownLimits, c.gateway, c.longRanges, c.expiry, c.locks, c.elections, c.ownWrites}
	parts = append(parts, slices.Repeat([]func(){c.program}, *programs)...)
	switch *mode {
	case "tokens":
		c.logIn()
		parts = slices.Insert(parts, 1, c.refusals)
	case "outage":
		parts = c.outages()
	}
	for _, part := range parts {
		c.chooseNodes()
		// From here on, not even its serializable reads may be stale.
		revisionOf(c.tested)
		part()
		if c.compareStores(); c.diverged {
			c.startOver()
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(c.examples)) {
		fmt.Printf("DIFFERENT, %d times: %s\n%s\n", c.differences[kind], kind, c.examples[kind])
	}
	for _, what := range slices.Sorted(maps.Keys(c.counted)) {
		fmt.Printf("%7d %s\n", c.counted[what], what)
	}
	want(len(c.differences) == 0, "%d kinds of difference, with the seed %d", len(c.differences), *seed)
	fmt.Println("no difference")
}

// chooseNodes takes any node of each side. That of etcd is made to catch up, so that its answer is the only right one.
func (c *comparer) chooseNodes() {
	c.tested, c.reference = pick(&c.generator, c.clusters[0]...), pick(&c.generator, c.clusters[1]...)
	revisionOf(c.reference)
}

// mayBeStale tells the requests that a member of etcd answers from its own state. A body of JSON alone counts as one.
func mayBeStale(request proto.Message) bool {
	switch r := request.(type) {
	case *pb.RangeRequest:
		return r.Serializable
	case *pb.TxnRequest:
		return !slices.ContainsFunc(slices.Concat(r.Success, r.Failure), func(op *pb.RequestOp) bool { return !op.GetRequestRange().GetSerializable() })
	case *pb.LeaseLeasesRequest, *pb.LeaseKeepAliveRequest, *pb.LeaseTimeToLiveRequest, *pb.AlarmRequest, nil:
		// Of some, only the header is local.
		return true
	}
	return false
}

// judge reports whether the answers are equal, and records them if not.
func (c *comparer) judge(what, request string, tested, reference answer) bool {
	found := difference(tested.tree, reference.tree)
	if found == "" {
		return true
	}
	kind := what + found
	example := fmt.Sprintf("  request: %.1500s\n  tested:  %.1500s\n  etcd:    %.1500s", request, tested.text, reference.text)
	if c.differences[kind] == 0 {
		fmt.Printf("found at revision %d: %s\n", c.revision, kind)
	}
	if c.differences[kind]++; c.differences[kind] == 1 || len(example) < len(c.examples[kind]) {
		c.examples[kind] = example
	}
	return false
}

// both sends a request by gRPC, and returns etcd's answer.
func (c *comparer) both(m method, request proto.Message) answer {
	return c.exchange(m, m.name, show(request), request, func(s *server) answer { return s.call(m, request) })
}

// bothByJSON sends it in one of the spellings that the gateway accepts.
func (c *comparer) bothByJSON(m method, request proto.Message) answer {
	spelling := protojson.MarshalOptions{UseProtoNames: c.percent(50), UseEnumNumbers: c.percent(50), EmitDefaultValues: c.percent(20)}
	body := string(get(spelling.Marshal(request)))
	return c.exchange(m, "JSON "+m.path, body, request, func(s *server) answer { return s.post("/v3/"+m.path, "application/json", body, 1) })
}

func (c *comparer) exchange(m method, what, text string, request proto.Message, send func(*server) answer) answer {
	if *mode == "spread" {
		if c.chooseNodes(); mayBeStale(request) {
			revisionOf(c.tested)
		}
	}
	servers := c.servers()
	if c.user == "" {
		c.counted[what]++
	} else {
		c.counted["calls of "+c.user]++
		servers, what = [2]*server{c.tested.as(c.user), c.reference.as(c.user)}, what+" by "+c.user
	}
	reference, tested := send(servers[1]), send(servers[0])
	want(!strings.HasPrefix(reference.text, "Unavailable") && !strings.HasPrefix(reference.text, "Unknown: Post"),
		"etcd has failed with %s: %s\n  the tested cluster has answered: %s", text, reference.text, tested.text)
	failed := reference.message == nil && reference.tree.(map[string]any)["status"] != 200
	if failed {
		c.counted["of all these, errors"]++
	}
	text = fmt.Sprintf("%.1400s (at revision %d, compacted at %d)", text, c.revision, c.compacted)
	if r, ok := request.(*pb.CompactionRequest); ok && !failed {
		c.compacted = r.Revision
	}
	c.revision = revisionOf(c.reference)
	// After a divergence, differences say nothing new.
	if !c.diverged && !c.judge(what, text, tested, reference) && m != kvRange && m != kvRangeStream {
		c.diverged = difference(c.tested.contents().tree, c.reference.contents().tree) != ""
	}
	return reference
}

func revisionOf(s *server) int64 {
	got := s.call(kvRange, &pb.RangeRequest{Key: []byte{0}, CountOnly: true})
	want(got.message != nil, "%s does not tell its revision: %s", s.address, got.text)
	return got.message.(*pb.RangeResponse).Header.Revision
}

func (s *server) contents() answer {
	rows, leases := s.call(kvRange, everything), s.call(leaseLeases, &pb.LeaseLeasesRequest{})
	return answer{tree: []any{rows.tree, leases.tree}, text: rows.text + "; " + leases.text}
}

func (c *comparer) compareStores() {
	c.diverged = c.diverged || !c.judge("contents", "all keys and leases", c.tested.contents(), c.reference.contents())
}

// startOver makes both stores empty at one revision, so that a run can find further differences.
func (c *comparer) startOver() {
	c.revision = max(revisionOf(c.tested), revisionOf(c.reference)) + 3
	for _, s := range c.servers() {
		s.call(kvDeleteRange, &pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
		for _, id := range leaseIDs {
			s.call(leaseRevoke, &pb.LeaseRevokeRequest{ID: id})
		}
		for revisionOf(s) < c.revision-2 {
			got := s.call(kvPut, &pb.PutRequest{Key: []byte("a")})
			want(got.message != nil, "%s refuses a put: %s", s.address, got.text)
		}
		s.call(kvPut, &pb.PutRequest{Key: []byte("a")})
		s.call(kvDeleteRange, &pb.DeleteRangeRequest{Key: []byte("a")})
		s.call(kvCompact, &pb.CompactionRequest{Revision: c.revision})
	}
	c.compacted, c.diverged = c.revision, false
}

func (c *comparer) program() {
	w := c.openWatches()
	defer w.close()
	for step := 0; step < stepsPerProgram && !c.diverged && !w.broken; step++ {
		send := c.both
		if c.percent(12) {
			send = c.bothByJSON
		}
		lease := pick(&c.generator, leaseIDs...)
		choice := c.IntN(100)
		if *mode == "tokens" && choice < 80 {
			c.user = pick(&c.generator, "", "", "", writer, writer, reader)
		}
		switch {
		case choice < 22:
			send(kvPut, c.putRequest())
		case choice < 44:
			send(kvRange, c.rangeRequest())
		case choice < 51:
			c.both(kvRangeStream, c.streamRequest())
		case choice < 55:
			send(kvDeleteRange, c.deleteRequest())
		case choice < 80:
			txn := c.txnRequest(2)
			for _, put := range putsOfDeletedKeys(txn) {
				// etcd 3.7.4 panics if a put wants to keep a part of a key that is gone.
				put.IgnoreValue, put.IgnoreLease = false, false
				c.fragile[c.revision+1] = true
			}
			send(kvTxn, txn)
		case choice < 85:
			send(leaseGrant, &pb.LeaseGrantRequest{ID: lease, TTL: pick[int64](&c.generator, 3600, 86400, 9e9, 9e9+1)})
		case choice < 87:
			send(leaseRevoke, &pb.LeaseRevokeRequest{ID: lease})
		case choice < 88:
			send(leaseKeepAlive, &pb.LeaseKeepAliveRequest{ID: lease})
		case choice < 91:
			send(leaseTTL, &pb.LeaseTimeToLiveRequest{ID: lease, Keys: c.percent(70)})
		case choice < 92:
			send(leaseLeases, &pb.LeaseLeasesRequest{})
		case choice < 94:
			// A compaction would cancel the watches that happen to be behind.
			w.settle()
			revision := c.anyRevision()
			for c.fragile[revision] {
				revision--
			}
			send(kvCompact, &pb.CompactionRequest{Revision: revision, Physical: c.percent(30)})
		case choice < 99:
			w.create(c.watchRequest())
		default:
			w.cancel(c.Int64N(6))
		}
		c.user = ""
	}
	w.settle()
}

func (c *comparer) emptyStore() {
	for _, revision := range []int64{0, 1, 2, -1} {
		c.both(kvRange, &pb.RangeRequest{Key: []byte("a"), Revision: revision})
	}
	c.both(kvRangeStream, everything)
	c.both(kvTxn, &pb.TxnRequest{})
	c.both(kvDeleteRange, &pb.DeleteRangeRequest{Key: []byte("a")})
	c.both(alarm, &pb.AlarmRequest{})
	c.both(authenticate, &pb.AuthenticateRequest{Name: "nobody", Password: "none"})
	for _, revision := range []int64{-1, 0, 0, 2, 1, 1} {
		c.both(kvCompact, &pb.CompactionRequest{Revision: revision})
	}
}

func (c *comparer) badInput() {
	a := []byte("a")
	c.both(kvPut, &pb.PutRequest{Key: a})
	for _, r := range []*pb.RangeRequest{{}, {RangeEnd: a}, {Key: a, SortOrder: 3}, {Key: a, SortTarget: 5}, {Key: a, Revision: math.MaxInt64}, {Key: a, Revision: math.MinInt64}} {
		c.both(kvRange, r)
		c.both(kvRangeStream, r)
		c.both(kvTxn, &pb.TxnRequest{Failure: []*pb.RequestOp{rangeOp(r)}})
	}
	c.both(kvTxn, &pb.TxnRequest{Success: []*pb.RequestOp{{}}})
	c.both(kvTxn, &pb.TxnRequest{Compare: []*pb.Compare{{Key: a, Result: 4}}})
	c.both(kvTxn, &pb.TxnRequest{Compare: []*pb.Compare{{Key: a, Target: 5}}})
	reads := func(count int) []*pb.RequestOp {
		return slices.Repeat([]*pb.RequestOp{rangeOp(&pb.RangeRequest{Key: a, CountOnly: true})}, count)
	}
	for _, count := range []int{127, 128, 129} {
		c.both(kvTxn, &pb.TxnRequest{Success: reads(count), Failure: reads(count)})
		c.both(kvTxn, &pb.TxnRequest{Compare: slices.Repeat([]*pb.Compare{{Key: a}}, count)})
		c.both(kvTxn, &pb.TxnRequest{Success: []*pb.RequestOp{txnOp(&pb.TxnRequest{Success: reads(count)})}})
	}
	c.both(kvTxn, nestedTxn(nestingMax))
	// Below the limit of a request, above it, and above that of a gRPC message.
	for _, size := range []int{1500 << 10, 1540 << 10, 3 << 20} {
		put := &pb.PutRequest{Key: a, Value: bytes.Repeat(a, size)}
		c.both(kvPut, put)
		c.both(kvTxn, &pb.TxnRequest{Success: []*pb.RequestOp{putOp(put)}})
	}
	long := bytes.Repeat([]byte("k"), keyBytesMax)
	c.both(kvPut, &pb.PutRequest{Key: long})
	c.both(kvDeleteRange, &pb.DeleteRangeRequest{Key: long, PrevKv: true})
	c.both(kvDeleteRange, &pb.DeleteRangeRequest{Key: a, PrevKv: true})
	for _, ttl := range []int64{math.MinInt64, -1, 0, 1, math.MaxInt64} {
		c.both(leaseGrant, &pb.LeaseGrantRequest{ID: 1, TTL: ttl})
		c.both(leaseRevoke, &pb.LeaseRevokeRequest{ID: 1})
	}
	c.both(leaseRevoke, &pb.LeaseRevokeRequest{})
	c.both(leaseKeepAlive, &pb.LeaseKeepAliveRequest{})
	c.both(leaseTTL, &pb.LeaseTimeToLiveRequest{})
	w := c.openWatches()
	defer w.close()
	w.send(&pb.WatchRequest{})
	w.create(&pb.WatchCreateRequest{Key: a, Filters: []pb.WatchCreateRequest_FilterType{7}})
	w.create(&pb.WatchCreateRequest{Key: a, WatchId: -5})
	w.create(&pb.WatchCreateRequest{Key: a, RangeEnd: a})
	c.both(kvPut, &pb.PutRequest{Key: a})
	w.settle()
}

func nestedTxn(depth int) *pb.TxnRequest {
	if depth == 0 {
		return &pb.TxnRequest{Success: []*pb.RequestOp{rangeOp(&pb.RangeRequest{Key: []byte("a")})}}
	}
	return &pb.TxnRequest{Success: []*pb.RequestOp{txnOp(nestedTxn(depth - 1))}}
}

// ownLimits has the requests that etcd serves and Quorate refuses.
func (c *comparer) ownLimits() {
	if *testsEtcd {
		return
	}
	refused := func(m method, request proto.Message, text string) {
		c.judge(m.name+" beyond a limit", show(request), c.tested.call(m, request), answerOf(nil, status.Error(codes.InvalidArgument, text)))
	}
	refused(kvPut, &pb.PutRequest{Key: make([]byte, keyBytesMax+1)}, "quorate: a key may have at most 8 KiB")
	refused(kvTxn, nestedTxn(nestingMax+1), "etcdserver: too many operations in txn request")
}

func (c *comparer) gateway() {
	post := func(path, contentType, body string, values int) {
		c.exchange(kvTxn, "JSON "+path, body, nil, func(s *server) answer { return s.post(path, contentType, body, values) })
	}
	const form, plain = "application/x-www-form-urlencoded", "application/json"
	post("/v3/kv/put", form, `{"key": "YQ==", "value": "_-8", "unknown": [1, {}], "prevKv": true, "lease": null}`, 1)
	post("/v3beta/kv/range", plain, `{"key": "YQ", "limit": 1, "revision": "0", "sort_order": "DESCEND"}`, 1)
	post("/v3/kv/range", plain, ``, 1)
	post("/v3/lease/leases", plain, ``, 1)
	post("/v3/kv/lease/timetolive", plain, `{"ID": 99}`, 1)
	post("/v3/kv/lease/revoke", plain, `{"ID": 99}`, 1)
	post("/v3/lease/keepalive", plain, `{"ID": 98} {"ID": "99"}`, 2)
	post("/v3/watch", plain, fmt.Sprintf(`{"create_request": {"key": "YQ==", "start_revision": %d, "prev_kv": true}}`, c.revision), 2)
	post("/v3/watch", plain, `{"createRequest": {"key": "Yg==", "rangeEnd": "YQ=="}}`, 1)
	// The texts of these errors are the JSON library's, so only the status and the code count.
	for _, body := range []string{`{`, `[]`, `{"key": 1}`, `{"key": "!"}`, `{"key": "YQ==", "limit": "many"}`, `{"key": "YQ==", "limit": 1.5}`} {
		c.exchange(kvRange, "JSON that is malformed", body, nil, func(s *server) answer {
			got := s.post("/v3/kv/range", plain, body, 1)
			if values, ok := got.tree.(map[string]any)["body"].([]any); ok {
				if failure, ok := values[0].(map[string]any); ok {
					delete(failure, "message")
				}
			}
			return got
		})
	}
}

// longRanges has answers that need several parts of a stream, and revisions that need fragments.
func (c *comparer) longRanges() {
	prefix, end, first := []byte("long/"), []byte("long0"), c.revision+1
	for batch := range 12 {
		txn := &pb.TxnRequest{}
		for i := range 100 {
			key := fmt.Appendf(nil, "long/%04d", (batch*100+i)*7%1200)
			txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: key, Value: bytes.Repeat(key, 300)}))
		}
		c.both(kvTxn, txn)
	}
	for _, limit := range []int64{0, 500, 1199, 1200} {
		for _, m := range []method{kvRange, kvRangeStream} {
			c.both(m, &pb.RangeRequest{Key: prefix, RangeEnd: end, Limit: limit, KeysOnly: limit > 500})
			c.both(m, &pb.RangeRequest{Key: prefix, RangeEnd: end, Limit: limit, Revision: first + 7, KeysOnly: true})
		}
	}
	c.both(kvRange, &pb.RangeRequest{Key: prefix, RangeEnd: end, Limit: 3, SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_VALUE})
	c.both(kvRange, &pb.RangeRequest{Key: prefix, RangeEnd: end, Limit: 3, SortOrder: pb.RangeRequest_DESCEND, MinModRevision: first + 11})
	w := c.openWatches()
	defer w.close()
	w.create(&pb.WatchCreateRequest{Key: prefix, RangeEnd: end, StartRevision: first, PrevKv: true, Fragment: true})
	w.create(&pb.WatchCreateRequest{Key: prefix, RangeEnd: end, PrevKv: true})
	c.both(kvDeleteRange, &pb.DeleteRangeRequest{Key: prefix, RangeEnd: end, PrevKv: true})
	w.settle()
	fits := func(s *watchStream) answer {
		s.Lock()
		defer s.Unlock()
		return answer{tree: s.largest[0] <= 2<<20, text: fmt.Sprint(s.largest[0], " bytes")}
	}
	c.judge("Watch's largest fragment", "a revision of 3 MB", fits(w.streams[0]), fits(w.streams[1]))
}

// ownWrites checks that no node is behind what it has answered itself. The transactions of Go's concurrency package rely on that.
func (c *comparer) ownWrites() {
	put, read := &pb.PutRequest{Key: []byte("a")}, &pb.RangeRequest{Key: []byte("a"), Serializable: true}
	writeAndRead := func(s *server) answer {
		s.call(kvPut, put)
		return s.call(kvRange, read)
	}
	for _, node := range slices.Repeat(c.clusters[0], 20) {
		c.counted["serializable read after a write"]++
		c.judge("serializable read after a write", show(read), writeAndRead(node), writeAndRead(c.reference))
	}
}

func (c *comparer) expiry() {
	w := c.openWatches()
	defer w.close()
	w.create(&pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, PrevKv: true})
	c.both(leaseGrant, &pb.LeaseGrantRequest{ID: 1, TTL: 3})
	c.both(kvPut, &pb.PutRequest{Key: []byte("c"), Lease: 1})
	c.both(kvPut, &pb.PutRequest{Key: []byte("b"), Lease: 1})
	c.awaitRevision()
	c.both(leaseTTL, &pb.LeaseTimeToLiveRequest{ID: 1, Keys: true})
	w.settle()
}
