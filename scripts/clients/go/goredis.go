package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// checkGoRedis tries pipelines, scans, optimistic transactions, scripts, queues, streams and messages.
func checkGoRedis(address, otherAddress string) {
	one := redis.NewClient(&redis.Options{Addr: address})
	other := redis.NewClient(&redis.Options{Addr: otherAddress})

	replies := must(one.Pipelined(ctx, func(pipeline redis.Pipeliner) error {
		for number := range 500 {
			pipeline.Set(ctx, fmt.Sprint("go-redis:many:", number), number, 0)
		}
		pipeline.Get(ctx, "go-redis:many:499")
		return nil
	}))
	expect("a pipeline reads its own write", "499", replies[500].(*redis.StringCmd).Val())
	found := map[string]bool{}
	scan := other.Scan(ctx, 0, "go-redis:many:*", 0).Iterator()
	for scan.Next(ctx) {
		found[scan.Val()] = true
	}
	check(scan.Err())
	expect("a scan finds all keys", 500, len(found))

	check(one.MSet(ctx, "go-redis:ann", 40, "go-redis:bob", 0).Err())
	var workers sync.WaitGroup
	for _, client := range []*redis.Client{one, other} {
		workers.Go(func() {
			for range 20 {
				transfer(client, "go-redis:ann", "go-redis:bob")
			}
		})
	}
	workers.Wait()
	expect("transfers lose no update", []any{"0", "40"}, must(one.MGet(ctx, "go-redis:ann", "go-redis:bob").Result()))

	script := redis.NewScript("return redis.call('INCRBY', KEYS[1], ARGV[1])")
	expect("a script that is not loaded yet", 42, must(script.Run(ctx, other, []string{"go-redis:bob"}, 2).Int()))

	popped := make(chan []string)
	go func() { popped <- must(other.BLPop(ctx, patience, "go-redis:jobs").Result()) }()
	check(one.RPush(ctx, "go-redis:jobs", "job").Err())
	expect("a blocking pop", []string{"go-redis:jobs", "job"}, <-popped)

	check(one.XGroupCreateMkStream(ctx, "go-redis:log", "group", "0").Err())
	id := must(one.XAdd(ctx, &redis.XAddArgs{Stream: "go-redis:log", Values: []string{"k", "v"}}).Result())
	unread := &redis.XReadGroupArgs{Group: "group", Consumer: "reader", Streams: []string{"go-redis:log", ">"}}
	expect("a group reads an entry", id, must(other.XReadGroup(ctx, unread).Result())[0].Messages[0].ID)
	expect("the entry is pending", 1, must(one.XInfoGroups(ctx, "go-redis:log").Result())[0].Pending)

	subscription := other.Subscribe(ctx, "go-redis:news")
	must(subscription.Receive(ctx))
	check(one.Publish(ctx, "go-redis:news", "hello").Err())
	expect("a message", "hello", next("a message", subscription.Channel()).Payload)

	// The Redis on which these assertions are tried may lack the module.
	if strings.Contains(must(one.Info(ctx, "modules").Result()), "name=ReJSON") {
		checkDocuments(one, other)
	}
}

func checkDocuments(one, other *redis.Client) {
	const key = "go-redis:user"
	check(one.JSONSet(ctx, key, "$", map[string]any{"name": "Ann", "tags": []string{"a"}, "visits": 1}).Err())
	expect("an increment", "[3]", must(one.JSONNumIncrBy(ctx, key, "$.visits", 2).Result()))
	expect("an append", []int64{2}, must(one.JSONArrAppend(ctx, key, "$.tags", `"b"`).Result()))
	expect("a pop", []string{`"a"`}, must(one.JSONArrPop(ctx, key, "$.tags", 0).Result()))
	expect("a type", []any{[]any{"string"}}, must(other.JSONType(ctx, key, "$.name").Result()))
	check(one.JSONMerge(ctx, key, "$", `{"name":null}`).Err())
	expect("a document", `{"tags":["b"],"visits":3}`, must(other.JSONGet(ctx, key).Result()))
	expect("several documents", []any{"[3]", nil}, must(other.JSONMGet(ctx, "$.visits", key, "none").Result()))
	expect("a deletion", 1, must(one.JSONDel(ctx, key, "$").Result()))
}

// transfer moves 1 between two keys, and tries again if another client has changed the first meanwhile.
func transfer(client *redis.Client, from, to string) {
	err := error(redis.TxFailedErr)
	for errors.Is(err, redis.TxFailedErr) {
		err = client.Watch(ctx, func(tx *redis.Tx) error {
			balance := must(tx.Get(ctx, from).Int())
			_, err := tx.TxPipelined(ctx, func(pipeline redis.Pipeliner) error {
				pipeline.Set(ctx, from, balance-1, 0)
				pipeline.Incr(ctx, to)
				return nil
			})
			return err
		}, from)
	}
	check(err)
}

func failoverOptions(sentinels []string) *redis.FailoverOptions {
	return &redis.FailoverOptions{
		MasterName: masterName, DB: database, Password: password, SentinelPassword: password,
		// go-redis keeps the Sentinel that answers first, and learns the others from it. This makes it the master's.
		SentinelAddrs: []string{sentinels[0]},
		// go-redis leaves a Sentinel that hangs only if two queries to it fail within one DialTimeout. With the
		// defaults, the first query takes all of that time.
		Dialer:      (&tls.Dialer{NetDialer: &net.Dialer{Timeout: time.Second}, Config: secure}).DialContext,
		DialTimeout: 30 * time.Second, DialerRetries: 1, MaxRetries: -1,
	}
}

func failOverGoRedis(t traffic, sentinels []string) {
	master := redis.NewFailoverClient(failoverOptions(sentinels))
	options := failoverOptions(sentinels)
	options.ReplicaOnly = true
	replica := redis.NewFailoverClient(options)

	t.repeat("write", func(string) (string, error) {
		if err := master.Incr(ctx, t.name).Err(); err != nil {
			return "", err
		}
		return port(master.Info(ctx, "server").Result())
	})
	t.repeat("read", func(string) (string, error) {
		if err := replica.Exists(ctx, t.name).Err(); err != nil {
			return "", err
		}
		return port(replica.Info(ctx, "server").Result())
	})
	t.repeat("publish", func(sent string) (string, error) {
		return unknownPort, master.Publish(ctx, t.name, sent).Err()
	})
	go func() {
		for message := range master.Subscribe(ctx, t.name).Channel() {
			t.received(message.Payload)
		}
	}()
}
