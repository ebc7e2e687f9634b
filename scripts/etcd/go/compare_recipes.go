package main

// The services Lock and Election. Go's client and etcdctl run these recipes by themselves, so no other check calls them.

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/proto"
)

var (
	lock     = method{"v3lockpb.Lock/Lock", "lock/lock", &lockpb.LockResponse{}}
	unlock   = method{"v3lockpb.Lock/Unlock", "lock/unlock", &lockpb.UnlockResponse{}}
	campaign = method{"v3electionpb.Election/Campaign", "election/campaign", &electionpb.CampaignResponse{}}
	proclaim = method{"v3electionpb.Election/Proclaim", "election/proclaim", &electionpb.ProclaimResponse{}}
	leader   = method{"v3electionpb.Election/Leader", "election/leader", &electionpb.LeaderResponse{}}
	resign   = method{"v3electionpb.Election/Resign", "election/resign", &electionpb.ResignResponse{}}
)

// A waiter is a call that both servers hold.
type waiter struct {
	what, request string
	answers       [2]chan answer
	hangUp        func()
}

func (c *comparer) servers() [2]*server { return [2]*server{c.tested, c.reference} }

// awaitRevision waits until both servers have written something by themselves.
func (c *comparer) awaitRevision() {
	for _, s := range c.servers() {
		eventually(10*time.Second, func() bool { return revisionOf(s) > c.revision })
	}
	c.both(kvRange, everything)
}

// enqueue returns when the call has put its key.
func (c *comparer) enqueue(m method, request proto.Message) *waiter {
	return c.enqueueUntil(context.Background(), m, request)
}

func (c *comparer) enqueueUntil(ctx context.Context, m method, request proto.Message) *waiter {
	ctx, cancel := context.WithCancel(ctx)
	w := &waiter{what: m.name + manner(ctx) + " that waits", request: show(request), hangUp: cancel}
	for i, s := range c.servers() {
		w.answers[i] = make(chan answer, 1)
		go func() { w.answers[i] <- s.callUntil(ctx, m, request) }()
	}
	c.awaitRevision()
	// Time to answer too early.
	time.Sleep(100 * time.Millisecond)
	c.judge(w.what, w.request, answer{tree: len(w.answers[0]), text: "an answer at once"}, answer{tree: len(w.answers[1]), text: "none yet"})
	return w
}

// enqueueImpatient adds a caller that will give up, and so leave the queue.
func (c *comparer) enqueueImpatient(m method, request proto.Message) (giveUp func()) {
	if *mode == "tokens" {
		// Once it demands logins, etcd 3.7.5 leaves such a caller's key in the queue.
		return func() {}
	}
	w := c.enqueue(m, request)
	return func() {
		w.hangUp()
		c.awaitRevision()
	}
}

func (c *comparer) finish(w *waiter) {
	defer w.hangUp()
	c.counted[w.what]++
	defer time.AfterFunc(callLimit, w.hangUp).Stop()
	tested, reference := <-w.answers[0], <-w.answers[1]
	c.judge(w.what, w.request, tested, reference)
}

func (c *comparer) grantLeases() {
	for _, id := range leaseIDs {
		c.both(leaseGrant, &pb.LeaseGrantRequest{ID: id, TTL: 3600})
	}
}

func (c *comparer) revokeLeases() {
	for _, id := range leaseIDs {
		c.both(leaseRevoke, &pb.LeaseRevokeRequest{ID: id})
	}
}

func (c *comparer) locks() {
	c.grantLeases()
	defer c.revokeLeases()
	by := func(lease int64) *lockpb.LockRequest { return &lockpb.LockRequest{Name: []byte("mutex"), Lease: lease} }
	for _, send := range []func(method, proto.Message) answer{c.both, c.bothByJSON} {
		send(lock, by(99))
		send(unlock, &lockpb.UnlockRequest{})
		send(lock, by(-7))
		send(lock, by(-7))
		send(unlock, &lockpb.UnlockRequest{Key: []byte("mutex/-7")})
		send(unlock, &lockpb.UnlockRequest{Key: []byte("mutex/-7")})
	}
	c.both(lock, by(1))
	giveUp := c.enqueueImpatient(lock, by(-7))
	second, expired := c.enqueue(lock, by(256)), c.enqueue(lock, by(2))
	giveUp()
	c.both(leaseRevoke, &pb.LeaseRevokeRequest{ID: 2})
	c.both(leaseRevoke, &pb.LeaseRevokeRequest{ID: 1})
	c.finish(second)
	c.both(unlock, &lockpb.UnlockRequest{Key: []byte("mutex/100")})
	c.finish(expired)
}

func (c *comparer) elections() {
	c.grantLeases()
	defer c.revokeLeases()
	name := []byte("office")
	who := &electionpb.LeaderRequest{Name: name}
	by := func(lease int64, value string) *electionpb.CampaignRequest {
		return &electionpb.CampaignRequest{Name: name, Lease: lease, Value: []byte(value)}
	}
	for _, send := range []func(method, proto.Message) answer{c.both, c.bothByJSON} {
		send(leader, who)
		send(campaign, by(99, "unknown lease"))
		send(proclaim, &electionpb.ProclaimRequest{})
		send(resign, &electionpb.ResignRequest{})
		send(campaign, by(1, "first"))
		key := &electionpb.LeaderKey{Name: name, Key: []byte("office/1"), Rev: c.revision, Lease: 1}
		send(campaign, by(1, "first"))
		send(campaign, by(1, "changed"))
		send(proclaim, &electionpb.ProclaimRequest{Leader: key, Value: []byte("proclaimed")})
		send(leader, who)
		send(resign, &electionpb.ResignRequest{Leader: key})
		send(resign, &electionpb.ResignRequest{Leader: key})
		send(proclaim, &electionpb.ProclaimRequest{Leader: key, Value: []byte("too late")})
	}

	ctx, cancel := context.WithTimeout(context.Background(), callLimit)
	defer cancel()
	first := c.both(campaign, by(1, "first")).message.(*electionpb.CampaignResponse).Leader
	var observers [2]electionpb.Election_ObserveClient
	for i, s := range c.servers() {
		observers[i] = get(electionpb.NewElectionClient(s.conn).Observe(s.signed(ctx), who))
	}
	observe := func(when string) {
		c.counted["v3electionpb.Election/Observe"]++
		c.judge("Observe", when, answerOf(observers[0].Recv()), answerOf(observers[1].Recv()))
	}
	observe("at the start")
	c.both(proclaim, &electionpb.ProclaimRequest{Leader: first, Value: []byte("proclaimed")})
	observe("after a proclamation")
	giveUp := c.enqueueImpatient(campaign, by(-7, "impatient"))
	second := c.enqueue(campaign, by(2, "second"))
	giveUp()
	c.both(resign, &electionpb.ResignRequest{Leader: first})
	c.finish(second)
	observe("after a resignation")
	c.both(leader, who)
}
