package main

// Random requests. Most are valid, and some are wrong in one field.

import (
	"math"
	"math/rand/v2"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

var (
	// Twelve at most: etcd's sort keeps ties in the order of their keys only up to that length.
	keys     = []string{"\x00", "a", "a\x00", "a\x00b", "a/1", "a/2", "a\xff", "b", "b/longer-than-sixteen-bytes", "c", "\xff", "\xff\xff"}
	bounds   = append([]string{"\x00", "\x00", "\x00", "a/", "a0", "d"}, keys...)
	values   = []string{"", "0", "1", "2", "10", "\x00", "\xff\xfe", "value"}
	leaseIDs = []int64{1, 2, 256, -7, math.MaxInt64}
)

type generator struct {
	*rand.Rand
	revision, compacted int64
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g *generator) percent(chance int) bool { return g.IntN(100) < chance }

func (g *generator) key() []byte {
	if g.IntN(150) == 0 {
		return nil
	}
	return []byte(pick(g, keys...))
}

// span is a range with this chance in percent, and otherwise one key.
func (g *generator) span(chance int) (key, end []byte) {
	switch {
	case !g.percent(chance):
		return g.key(), nil
	case g.percent(30):
		return []byte(pick(g, "\x00", "a")), []byte{0}
	}
	return g.key(), []byte(pick(g, bounds...))
}

func (g *generator) anyRevision() int64 {
	switch g.IntN(12) {
	case 0:
		return g.compacted + pick[int64](g, -1, 0, 0, 1)
	case 1:
		return g.revision + pick[int64](g, 0, 0, 1, 2)
	case 2:
		return pick[int64](g, -1, 0, 1, 2)
	}
	return max(g.revision-g.Int64N(25), g.compacted, 1)
}

func (g *generator) sometimesRevision(chance int) int64 {
	if g.percent(chance) {
		return g.anyRevision()
	}
	return 0
}

func (g *generator) rangeRequest() *pb.RangeRequest {
	r := &pb.RangeRequest{Revision: g.sometimesRevision(30), KeysOnly: g.percent(15), CountOnly: g.percent(10), Serializable: g.percent(10)}
	r.Key, r.RangeEnd = g.span(75)
	if g.percent(40) {
		r.Limit = pick[int64](g, 1, 1, 2, 3, 5, 11, -1, math.MaxInt64)
	}
	if g.percent(35) {
		r.SortOrder, r.SortTarget = pb.RangeRequest_SortOrder(g.IntN(3)), pb.RangeRequest_SortTarget(g.IntN(5))
		// With a target but no order, etcd 3.7.4 sorts only the first keys up to the limit. Quorate sorts them all.
		if r.SortOrder == pb.RangeRequest_NONE && r.Limit > 0 {
			r.SortOrder = pb.RangeRequest_ASCEND
		}
	}
	if g.percent(25) {
		r.MinModRevision, r.MaxModRevision = g.sometimesRevision(35), g.sometimesRevision(35)
		r.MinCreateRevision, r.MaxCreateRevision = g.sometimesRevision(35), g.sometimesRevision(35)
	}
	return r
}

func (g *generator) streamRequest() *pb.RangeRequest {
	r := g.rangeRequest()
	// With a target but no order, etcd 3.7.4 sorts each part by itself, and so loses or repeats keys.
	if r.SortOrder == pb.RangeRequest_NONE {
		r.SortTarget = pb.RangeRequest_KEY
	}
	return r
}

func (g *generator) putRequest() *pb.PutRequest {
	r := &pb.PutRequest{Key: g.key(), PrevKv: g.percent(40), IgnoreValue: g.percent(6), IgnoreLease: g.percent(6)}
	if !r.IgnoreValue || g.percent(10) {
		r.Value = []byte(pick(g, values...))
	}
	if g.percent(20) {
		r.Lease = pick(g, leaseIDs...)
	}
	return r
}

func (g *generator) deleteRequest() *pb.DeleteRangeRequest {
	key, end := g.span(25)
	return &pb.DeleteRangeRequest{Key: key, RangeEnd: end, PrevKv: g.percent(50)}
}

func (g *generator) comparison() *pb.Compare {
	c := &pb.Compare{Result: pb.Compare_CompareResult(g.IntN(4)), Target: pb.Compare_CompareTarget(g.IntN(5))}
	c.Key, c.RangeEnd = g.span(20)
	operand := c.Target
	if g.percent(4) {
		// That of another target, or none.
		operand = pb.Compare_CompareTarget(g.IntN(6))
	}
	switch operand {
	case pb.Compare_VERSION:
		c.TargetUnion = &pb.Compare_Version{Version: g.Int64N(4)}
	case pb.Compare_CREATE:
		c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: g.sometimesRevision(60)}
	case pb.Compare_MOD:
		c.TargetUnion = &pb.Compare_ModRevision{ModRevision: g.sometimesRevision(60)}
	case pb.Compare_VALUE:
		c.TargetUnion = &pb.Compare_Value{Value: []byte(pick(g, values...))}
	case pb.Compare_LEASE:
		c.TargetUnion = &pb.Compare_Lease{Lease: pick(g, 0, pick(g, leaseIDs...))}
	}
	return c
}

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func putOp(r *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
}

func deleteOp(r *pb.DeleteRangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
}

func txnOp(r *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r}}
}

func (g *generator) branch(depth int) (ops []*pb.RequestOp) {
	for range g.IntN(4) {
		switch choice := g.IntN(10); {
		case choice < 3:
			ops = append(ops, rangeOp(g.rangeRequest()))
		case choice < 7:
			ops = append(ops, putOp(g.putRequest()))
		case choice < 8 || depth == 0:
			ops = append(ops, deleteOp(g.deleteRequest()))
		default:
			ops = append(ops, txnOp(g.txnRequest(depth-1)))
		}
	}
	return ops
}

func (g *generator) txnRequest(depth int) *pb.TxnRequest {
	r := &pb.TxnRequest{Success: g.branch(depth), Failure: g.branch(depth)}
	for range pick(g, 0, 1, 1, 1, 2, 3) {
		r.Compare = append(r.Compare, g.comparison())
	}
	return r
}

// putsOfDeletedKeys looks at all branches. etcd refuses most such requests, but not if the deleted range has no end, for example.
func putsOfDeletedKeys(txn *pb.TxnRequest) (puts []*pb.PutRequest) {
	ops := slices.Concat(txn.Success, txn.Failure)
	for i := 0; i < len(ops); i++ {
		ops = slices.Concat(ops, ops[i].GetRequestTxn().GetSuccess(), ops[i].GetRequestTxn().GetFailure())
	}
	for _, first := range ops {
		for _, second := range ops {
			if put, deletion := first.GetRequestPut(), second.GetRequestDeleteRange(); put != nil && deletion != nil {
				key, start, end := string(put.Key), string(deletion.Key), string(deletion.RangeEnd)
				if key == start || key > start && (key < end || end == "\x00") {
					puts = append(puts, put)
				}
			}
		}
	}
	return puts
}

func (g *generator) watchRequest() *pb.WatchCreateRequest {
	r := &pb.WatchCreateRequest{StartRevision: g.sometimesRevision(60), PrevKv: g.percent(50), Fragment: g.percent(10)}
	r.Key, r.RangeEnd = g.span(70)
	if g.percent(30) {
		r.WatchId = 1 + g.Int64N(4)
	}
	for g.percent(20) {
		r.Filters = append(r.Filters, pb.WatchCreateRequest_FilterType(g.IntN(2)))
	}
	return r
}
