package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
)

// checkAsynq enqueues tasks through one address, and runs them through the other.
func checkAsynq(address, otherAddress string) {
	client := asynq.NewClient(asynq.RedisClientOpt{Addr: address})
	inspector := asynq.NewInspector(asynq.RedisClientOpt{Addr: address})
	enqueue := func(name string, options ...asynq.Option) error {
		_, err := client.Enqueue(asynq.NewTask(name, nil), options...)
		return err
	}

	expected := []string{"flaky", "scheduled", "unique"}
	check(enqueue("flaky"))
	check(enqueue("scheduled", asynq.ProcessIn(time.Second)))
	check(enqueue("unique", asynq.Unique(time.Hour)))
	expect("a duplicate is refused", true, errors.Is(enqueue("unique", asynq.Unique(time.Hour)), asynq.ErrDuplicateTask))
	check(enqueue("broken", asynq.MaxRetry(0)))
	for number := range 100 {
		name := fmt.Sprint("task ", number)
		expected = append(expected, name)
		check(enqueue(name))
	}

	done := make(chan string, 2*len(expected))
	// By default, the first retry comes after 15 s or more.
	config := asynq.Config{RetryDelayFunc: func(int, error, *asynq.Task) time.Duration { return 0 }, LogLevel: asynq.ErrorLevel}
	server := asynq.NewServer(asynq.RedisClientOpt{Addr: otherAddress}, config)
	check(server.Start(asynq.HandlerFunc(func(ctx context.Context, task *asynq.Task) error {
		if retries, _ := asynq.GetRetryCount(ctx); task.Type() == "broken" || task.Type() == "flaky" && retries == 0 {
			return errors.New("failed on purpose")
		}
		done <- task.Type()
		return nil
	})))
	var ran []string
	for range expected {
		ran = append(ran, next("a task", done))
	}
	expect("the inspector sees the server", 1, len(must(inspector.Servers())))
	server.Shutdown()

	slices.Sort(expected)
	slices.Sort(ran)
	expect("each task runs once", expected, ran)
	queue := must(inspector.GetQueueInfo("default"))
	expect("only the broken task is left, archived", []int{1, 1}, []int{queue.Size, queue.Archived})
}

// failOverAsynq prints an enqueued task as a write and as a published message, and its run as the message's arrival.
func failOverAsynq(t traffic, sentinels []string) {
	// asynq's own RedisFailoverClientOpt lacks the settings with which go-redis leaves a Sentinel that hangs.
	master := redis.NewFailoverClient(failoverOptions(sentinels))
	client := asynq.NewClientFromRedisClient(master)
	t.repeat("write", func(sent string) (string, error) {
		if _, err := client.Enqueue(asynq.NewTask(sent, nil)); err != nil {
			return "", err
		}
		t.print("publish", sent, unknownPort)
		return port(master.Info(ctx, "server").Result())
	})
	check(asynq.NewServerFromRedisClient(master, asynq.Config{}).Start(asynq.HandlerFunc(func(_ context.Context, task *asynq.Task) error {
		t.received(task.Type())
		return nil
	})))
}
