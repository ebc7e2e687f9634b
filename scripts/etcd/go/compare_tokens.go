package main

// Calls with tokens. Both sides have the users of Cluster.add_users in scripts/etcd/clusters.py.

import (
	"context"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

const (
	// May do anything. Calls are this user's unless said otherwise.
	root = "root"
	// May read and write the keys that begin with `a`.
	writer = "writer"
	// May read those.
	reader = "reader"

	password = "sesame"
)

// logIn gets each user's token from one node, for use on all.
func (c *comparer) logIn() {
	for _, members := range c.clusters {
		tokens := map[string]string{"a client with a made-up token": "made.1"}
		for _, user := range []string{root, writer, reader} {
			got := pick(&c.generator, members...).call(authenticate, &pb.AuthenticateRequest{Name: user, Password: password})
			want(got.message != nil, "%s cannot log in: %s", user, got.text)
			tokens[user] = got.message.(*pb.AuthenticateResponse).Token
		}
		for _, s := range members {
			s.tokens, s.token = tokens, tokens[root]
		}
	}
}

// as is the same server for another user. One that is unknown sends no token.
func (s *server) as(user string) *server {
	other := *s
	other.token = s.tokens[user]
	return &other
}

// refusals has valid calls, by users who may not make all of them.
func (c *comparer) refusals() {
	c.both(authenticate, &pb.AuthenticateRequest{Name: writer, Password: "wrong"})
	c.both(authenticate, &pb.AuthenticateRequest{Name: writer})
	c.grantLeases()
	defer c.revokeLeases()
	c.both(kvPut, &pb.PutRequest{Key: []byte("a/1"), Lease: 1})
	c.both(kvPut, &pb.PutRequest{Key: []byte("b"), Lease: 2})
	var calls []call
	for i, key := range [][]byte{[]byte("a/2"), []byte("b")} {
		lease := int64(i + 1)
		calls = append(calls,
			call{kvRange, &pb.RangeRequest{Key: key}},
			call{kvPut, &pb.PutRequest{Key: key, Lease: lease}},
			call{kvPut, &pb.PutRequest{Key: []byte("a"), Lease: lease}},
			call{kvTxn, &pb.TxnRequest{Compare: []*pb.Compare{{Key: key}}}},
			call{leaseKeepAlive, &pb.LeaseKeepAliveRequest{ID: lease}},
			call{leaseTTL, &pb.LeaseTimeToLiveRequest{ID: lease, Keys: true}},
			call{lock, &lockpb.LockRequest{Name: key, Lease: 256}},
			call{leader, &electionpb.LeaderRequest{Name: key}},
			call{kvDeleteRange, &pb.DeleteRangeRequest{Key: key}},
			call{leaseRevoke, &pb.LeaseRevokeRequest{ID: lease}},
		)
	}
	defer func() { c.user = "" }()
	for _, c.user = range []string{"a client without a token", "a client with a made-up token", reader, writer} {
		for _, one := range calls {
			if one.method == lock || one.method == leader {
				// etcd loses the code when these refuse a login. Quorate keeps it, so that clients log in again.
				c.exchange(one.method, one.name, show(one.request), one.request, func(s *server) answer {
					got := s.call(one.method, one.request)
					if _, text, _ := strings.Cut(got.text, ": "); got.message == nil {
						got.tree = map[string]any{"failure": text}
					}
					return got
				})
				continue
			}
			c.both(one.method, one.request)
			c.bothByJSON(one.method, one.request)
		}
		for _, key := range []string{"a", "b"} {
			ctx, cancel := context.WithTimeout(context.Background(), callLimit)
			create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}
			c.exchange(kvRange, "Watch", key, nil, func(s *server) answer {
				stream := get(pb.NewWatchClient(s.conn).Watch(s.signed(ctx)))
				// A failure to send shows when receiving.
				_ = stream.Send(&pb.WatchRequest{RequestUnion: create})
				response, err := stream.Recv()
				if response.GetCanceled() && c.user != reader && c.user != writer {
					// Without a login Quorate knows no key space, and so no revision.
					response.Header = nil
				}
				return answerOf(response, err)
			})
			cancel()
		}
	}
}
