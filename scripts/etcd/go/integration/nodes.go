//go:build inside_etcd_tests

// This file joins the package framework/integration in a copy of etcd's module of tests; see scripts/etcd/integration.py.
// Each method here takes the place of etcd's of the same name, so that a member is a process and not a server within the test.
package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	// Only so that go.mod keeps what etcd's part of this package needs.
	_ "go.etcd.io/gofail/runtime"
)

const pollInterval = 20 * time.Millisecond

// A node is the process behind a member.
type node struct {
	Cluster int    `json:"cluster"`
	Number  int    `json:"number"`
	Address string `json:"address"`
	peers   []*Member
	stopped chan struct{}
}

var (
	nodes sync.Map // by *Member

	// The script that owns the processes is at the other end of the standard input, which is a socket.
	controlLock sync.Mutex
	orders      = json.NewEncoder(os.Stdin)
	replies     = json.NewDecoder(os.Stdin)
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// order calls a method of the script's class Control.
func order[Reply any](method string, arguments ...any) (reply Reply) {
	controlLock.Lock()
	defer controlLock.Unlock()
	must(0, orders.Encode(append([]any{method}, arguments...)))
	must(0, replies.Decode(&reply))
	return reply
}

func (m *Member) node() *node {
	found, ok := nodes.Load(m)
	if !ok {
		panic("members cannot be added")
	}
	return found.(*node)
}

func (n *node) order(method string, arguments ...any) {
	order[any](method, append([]any{n.Cluster, n.Number}, arguments...)...)
}

func (n *node) isStopped() bool {
	select {
	case <-n.stopped:
		return true
	default:
		return false
	}
}

// status is nil if the node does not answer. It has its own connection, since tests close and cut those of the members.
func (n *node) status() *pb.StatusResponse {
	conn := must(grpc.NewClient(n.Address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), RequestWaitTimeout)
	defer cancel()
	status, _ := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	return status
}

func (c *Cluster) Launch(t testutil.TB) {
	first := c.Members[0]
	progress := c.Cfg.WatchProgressNotifyInterval
	if progress == 0 {
		progress = v3rpc.GetProgressReportInterval()
	}
	started := order[[]*node]("create", len(c.Members), progress.Milliseconds(), map[string]any{
		"tick_ms": first.TickMs, "election_ticks": first.ElectionTicks, "txn_ops": first.MaxTxnOps, "request_bytes": first.MaxRequestBytes,
	})
	for i, m := range c.Members {
		started[i].peers = c.Members
		nodes.Store(m, started[i])
		m.ClientURLs = types.MustNewURLs([]string{"http://" + started[i].Address})
		if err := m.attach(); err != nil {
			t.Fatal(err)
		}
	}
}

// listenGRPC has nothing to do, since the process listens.
func (m *Member) listenGRPC() error { return nil }

// attach makes a running process reachable at GRPCURL, which stays the same over restarts.
func (m *Member) attach() (err error) {
	n := m.node()
	n.stopped = make(chan struct{})
	if m.QuotaBackendBytes != 0 {
		n.order("limit", m.QuotaBackendBytes)
	}
	address := n.Address
	if m.UseBridge {
		listener, err := net.Listen("tcp", "127.0.0.1:"+m.Port)
		if err != nil {
			return err
		}
		address = listener.Addr().String()
		m.Port = fmt.Sprint(listener.Addr().(*net.TCPAddr).Port)
		m.GRPCBridge = newBridge(dialer{"tcp", n.Address}, listener)
	}
	m.GRPCURL = "http://" + address
	if m.Client == nil {
		m.Client, err = NewClientV3(m)
	}
	return err
}

func (m *Member) Restart(testutil.TB) error {
	m.node().order("start")
	return m.attach()
}

func (m *Member) Close() {
	if m.GRPCBridge != nil {
		m.GRPCBridge.Close()
		m.GRPCBridge = nil
	}
	if m.ServerClient != nil {
		m.ServerClient.Close()
	}
	// MustNewMember has opened these for a server within the test.
	for _, listener := range slices.Concat(m.PeerListeners, m.ClientListeners) {
		listener.Close()
	}
	if n := m.node(); !n.isStopped() {
		n.order("stop")
		close(n.stopped)
	}
}

func (m *Member) StopNotify() <-chan struct{} { return m.node().stopped }

func (m *Member) ID() types.ID { return types.ID(m.node().status().GetHeader().GetMemberId()) }

// WaitStarted gives up in the end, unlike etcd's.
func (m *Member) WaitStarted(t testutil.TB) {
	ctx, cancel := context.WithTimeout(context.Background(), RequestTimeout)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		if _, err := m.Client.Get(ctx, "/", clientv3.WithSerializable()); err == nil {
			return
		}
	}
	t.Fatalf("%s serves no reads", m.Name)
}

func (m *Member) WaitOK(t testutil.TB) {
	m.WaitStarted(t)
	for m.node().status().GetLeader() == 0 {
		time.Sleep(pollInterval)
	}
}

// waitMembersForLeader gives -1 if the members that run do not agree on one of them before the context ends.
func (c *Cluster) waitMembersForLeader(ctx context.Context, tb testing.TB, members []*Member) int {
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		leaders, found := map[uint64]bool{}, -1
		for i, m := range members {
			if n := m.node(); !n.isStopped() {
				status := n.status()
				leaders[status.GetLeader()] = true
				if status != nil && status.Leader == status.Header.MemberId {
					found = i
				}
			}
		}
		if len(leaders) == 1 && found >= 0 {
			return found
		}
	}
	return -1
}

func (m *Member) link(method string, others []*Member) {
	for _, other := range others {
		if other != m {
			m.node().order(method, other.node().Number)
		}
	}
}

func (m *Member) InjectPartition(_ testutil.TB, others ...*Member)  { m.link("cut", others) }
func (m *Member) RecoverPartition(_ testutil.TB, others ...*Member) { m.link("mend", others) }

// Pause stops only the messages between members, as in etcd's framework.
func (m *Member) Pause()  { m.link("cut", m.node().peers) }
func (m *Member) Resume() { m.link("mend", m.node().peers) }
