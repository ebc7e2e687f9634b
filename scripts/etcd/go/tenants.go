package main

// Loads on the key spaces tenant-0, tenant-1 and so on. Each has a user of the same name, who needs no password.

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var tenantCount = flag.Int("tenants", 200, "how many key spaces get connections")

// About as many as a kube-apiserver opens to each node.
const connectionsPerTenant = 64

func connectAs(tenant int, addresses ...string) *clientv3.Client {
	return get(clientv3.New(clientv3.Config{Endpoints: addresses, Username: fmt.Sprint("tenant-", tenant), Password: "any", Logger: zap.NewNop()}))
}

// floods reports how long a quiet tenant's calls take, while another sends all that it can. None of them may fail.
func floods() {
	ctx, large := context.Background(), strings.Repeat("v", 100_000)
	var greedy pool
	for range 8 {
		greedy = append(greedy, connectAs(1, endpoints()...))
	}
	put := func(key func() string, value string) func(*clientv3.Client) error {
		return func(client *clientv3.Client) error {
			_, err := client.Put(ctx, key(), value)
			return err
		}
	}
	for _, flood := range []struct {
		name    string
		callers int
		call    func(*clientv3.Client) error
	}{
		{"nothing", 0, nil},
		{"puts of 512 bytes", 2000, put(someKey, payload)},
		{"lists of 10,000 keys", 64, func(client *clientv3.Client) error {
			_, err := client.Get(ctx, "put/", clientv3.WithPrefix())
			return err
		}},
		{"puts of 100 KB", 256, put(func() string { return "large/" + someKey() }, large)},
	} {
		var group sync.WaitGroup
		var done, failed atomic.Int64
		began := time.Now()
		for caller := range flood.callers {
			group.Go(func() {
				for time.Since(began) < *duration {
					if flood.call(greedy.of(caller)) == nil {
						done.Add(1)
					} else {
						failed.Add(1)
					}
				}
			})
		}
		probe := exec.Command(os.Args[0], append([]string{"neighbor"}, os.Args[2:]...)...)
		probe.Stderr = os.Stderr
		waits := get(probe.Output())
		group.Wait()
		rate := float64(done.Load()) / time.Since(began).Seconds()
		fmt.Printf("beside %s by %d callers (%.0f a second, %d failed): %s", flood.name, flood.callers, rate, failed.Load(), waits)
	}
}

// neighbor times the puts and gets of the quiet tenant. It is a process of its own, so that it does not queue behind the
// goroutines of the flood.
func neighbor() {
	ctx, client := context.Background(), connectAs(0, endpoints()...)
	var waits []time.Duration
	for began := time.Now(); time.Since(began) < *duration; time.Sleep(2 * time.Millisecond) {
		for _, operation := range []clientv3.Op{clientv3.OpPut("key", payload), clientv3.OpGet("key")} {
			sent := time.Now()
			get(client.Do(ctx, operation))
			waits = append(waits, time.Since(sent))
		}
	}
	slices.Sort(waits)
	fmt.Printf("median %d ms, p99 %d ms\n", waits[len(waits)/2].Milliseconds(), waits[len(waits)*99/100].Milliseconds())
}

// connections keeps a watch on each of many connections to one node, until its input ends. Then each must get an event.
func connections() {
	ctx := context.Background()
	var clients []*clientv3.Client
	var watches []clientv3.WatchChan
	for number := range *tenantCount * connectionsPerTenant {
		client := connectAs(number%*tenantCount, endpoints()[0])
		watch := client.Watch(ctx, "watched", clientv3.WithCreatedNotify())
		want((<-watch).Created, "watch %d is refused", number)
		clients, watches = append(clients, client), append(watches, watch)
	}
	fmt.Printf("%d connections of %d tenants to one node, each with a watch\n", len(clients), *tenantCount)
	get(io.ReadAll(os.Stdin))
	for tenant, client := range clients[:*tenantCount] {
		get(client.Put(ctx, "watched", fmt.Sprint(tenant)))
	}
	for number, watch := range watches {
		events := (<-watch).Events
		want(len(events) == 1 && string(events[0].Kv.Value) == fmt.Sprint(number%*tenantCount), "watch %d gets %v", number, events)
	}
}
