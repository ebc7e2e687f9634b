package main

// Config maps are created, changed, deleted, paged through and watched through a kube-apiserver, while the caller kills nodes.

import (
	"context"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

var (
	apiserverURL = flag.String("url", "", "of kube-apiserver")
	authority    = flag.String("ca", "", "file with its certificate")
	token        = flag.String("token", "", "of its administrator")
	objects      = flag.Int("objects", 10_000, "how many config maps to create")
)

const (
	namespace      = "default"
	objectWriters  = 16
	informerCount  = 3
	objectsPerPage = 500
)

func objectName(number int) string { return fmt.Sprintf("object-%07d", number) }

// changesOf is what happens to an object.
func changesOf(number int) []string {
	switch number % 10 {
	case 0:
		return []string{"created", "changed", "deleted"}
	case 1, 2:
		return []string{"created", "changed"}
	}
	return []string{"created"}
}

type informer struct {
	sync.Mutex
	seen  map[string][]string
	count int
}

func startInformer(core *coreclient.CoreV1Client) *informer {
	i := &informer{seen: map[string][]string{}}
	note := func(object any, change string) {
		configMap, ok := object.(*corev1.ConfigMap)
		want(ok, "an informer has missed the deletion of %v", object)
		if change == "" {
			change = configMap.Data["state"]
		}
		i.Lock()
		defer i.Unlock()
		i.seen[configMap.Name] = append(i.seen[configMap.Name], change)
		i.count++
	}
	_, controller := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewListWatchFromClient(core.RESTClient(), "configmaps", namespace, fields.Everything()),
		ObjectType:    &corev1.ConfigMap{},
		Handler: cache.ResourceEventHandlerFuncs{
			AddFunc:    func(object any) { note(object, "") },
			DeleteFunc: func(object any) { note(object, "deleted") },
			UpdateFunc: func(before, after any) {
				// A new list repeats objects that have not changed.
				if before.(*corev1.ConfigMap).ResourceVersion != after.(*corev1.ConfigMap).ResourceVersion {
					note(after, "")
				}
			},
		},
	})
	go controller.RunWithContext(context.Background())
	want(eventually(time.Minute, controller.HasSynced), "an informer does not get its list")
	return i
}

type objectLoad struct {
	core    *coreclient.CoreV1Client
	maps    coreclient.ConfigMapInterface
	done    []atomic.Bool // by object: all its changes have been acknowledged
	retries atomic.Int64
}

func apiserver() {
	ctx := context.Background()
	config := &rest.Config{Host: *apiserverURL, BearerToken: *token, QPS: -1, TLSClientConfig: rest.TLSClientConfig{CAFile: *authority}}
	config.ContentType = "application/vnd.kubernetes.protobuf"
	core := get(coreclient.NewForConfig(config))
	load := &objectLoad{core: core, maps: core.ConfigMaps(namespace), done: make([]atomic.Bool, *objects)}
	began := time.Now()
	want(eventually(3*time.Minute, func() bool {
		_, err := core.Namespaces().Get(ctx, namespace, metav1.GetOptions{})
		return err == nil && core.RESTClient().Get().AbsPath("/readyz").Do(ctx).Error() == nil
	}), "kube-apiserver does not become ready")
	var informers []*informer
	for range informerCount {
		informers = append(informers, startInformer(core))
	}
	readsBefore, _ := load.consistentReads()
	fmt.Printf("kube-apiserver is ready after %.0f s\n", time.Since(began).Seconds())

	began = time.Now()
	var writers, readers sync.WaitGroup
	for first := range objectWriters {
		writers.Go(func() {
			for number := first; number < *objects; number += objectWriters {
				// Not faster than this, so that there is time for the faults.
				time.Sleep(time.Until(began.Add(*duration * time.Duration(number) / time.Duration(*objects))))
				load.write(number)
			}
		})
	}
	var written atomic.Bool
	lists := 0
	readers.Go(func() {
		for ; !written.Load(); lists++ {
			load.pageThrough()
			time.Sleep(time.Second)
		}
	})
	writers.Wait()
	written.Store(true)
	readers.Wait()
	changes, remaining := 0, 0
	for number := range *objects {
		changes += len(changesOf(number))
		if !slices.Contains(changesOf(number), "deleted") {
			remaining++
		}
	}
	listed := load.pageThrough()
	want(listed == remaining, "the last list has %d objects, not %d", listed, remaining)
	fmt.Printf("%d changes of %d objects and %d paged lists in %.0f s; %d requests were repeated\n", changes, *objects, lists+1, time.Since(began).Seconds(), load.retries.Load())

	for _, i := range informers {
		eventually(30*time.Second, func() bool {
			i.Lock()
			defer i.Unlock()
			return i.count >= changes
		})
		i.Lock()
		for number := range *objects {
			seen := i.seen[objectName(number)]
			want(slices.Equal(seen, changesOf(number)), "an informer has seen %v of %s, not %v", seen, objectName(number), changesOf(number))
		}
		i.Unlock()
	}
	fmt.Printf("each of %d informers has seen every change once, in order\n", len(informers))
	// The cache can serve such a list only after a progress notification, because the last write was of another kind.
	load.repeat(func(ctx context.Context) error {
		_, err := core.Secrets(namespace).Create(ctx, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{GenerateName: "other-"}}, metav1.CreateOptions{})
		return err
	})
	load.pageThrough()
	reads, fallbacks := load.consistentReads()
	fmt.Printf("%d consistent reads from the watch cache; %d fell back\n", reads-readsBefore, fallbacks)
	want(reads > readsBefore && fallbacks == 0, "the watch cache must serve all consistent reads")
}

func (l *objectLoad) repeat(attempt func(context.Context) error) {
	var err error
	succeeded := eventually(2*time.Minute, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		if err = attempt(ctx); err != nil {
			l.retries.Add(1)
		}
		return err == nil
	})
	want(succeeded, "a request keeps failing: %v", err)
}

// write makes each change exactly once: repeating one that has happened does nothing.
func (l *objectLoad) write(number int) {
	name := objectName(number)
	for _, change := range changesOf(number) {
		attempts := 0
		l.repeat(func(ctx context.Context) (err error) {
			attempts++
			switch change {
			case "created":
				data := map[string]string{"state": change, "owner": *apiserverURL, "padding": strings.Repeat("x", 200)}
				_, err = l.maps.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: data}, metav1.CreateOptions{})
			case "changed":
				_, err = l.maps.Patch(ctx, name, types.MergePatchType, []byte(`{"data": {"state": "changed"}}`), metav1.PatchOptions{})
			case "deleted":
				err = l.maps.Delete(ctx, name, metav1.DeleteOptions{})
			}
			if apierrors.IsAlreadyExists(err) || apierrors.IsNotFound(err) {
				want(attempts > 1 && change != "changed", "%s cannot be %s: %v", name, change, err)
				return nil
			}
			return err
		})
	}
	l.done[number].Store(true)
}

// pageThrough checks that a list shows all that was acknowledged before it, and returns its length.
func (l *objectLoad) pageThrough() int {
	var done []int
	for number := range l.done {
		if l.done[number].Load() {
			done = append(done, number)
		}
	}
	var states map[string]string
	l.repeat(func(ctx context.Context) error {
		states = map[string]string{}
		for options, last := (metav1.ListOptions{Limit: objectsPerPage}), ""; ; {
			page, err := l.maps.List(ctx, options)
			if err != nil {
				return err
			}
			want(len(page.Items) <= objectsPerPage, "a page has %d objects", len(page.Items))
			for _, item := range page.Items {
				want(item.Name > last, "a list has %s after %s", item.Name, last)
				want(item.Data["owner"] == *apiserverURL, "%s belongs to %s", item.Name, item.Data["owner"])
				last, states[item.Name] = item.Name, item.Data["state"]
			}
			if options.Continue = page.Continue; page.Continue == "" {
				return nil
			}
		}
	})
	for _, number := range done {
		state, found := states[objectName(number)]
		if !found {
			state = "deleted"
		}
		changes := changesOf(number)
		want(state == changes[len(changes)-1], "a list shows %s as %s after %v", objectName(number), state, changes)
	}
	return len(states)
}

var consistentReadLine = regexp.MustCompile(`(?m)^apiserver_watch_cache_consistent_read_total\{(.*)\} (\d+)$`)

func (l *objectLoad) consistentReads() (served, fallbacks int) {
	page := get(l.core.RESTClient().Get().AbsPath("/metrics").SetHeader("Accept", "text/plain").DoRaw(context.Background()))
	for _, line := range consistentReadLine.FindAllStringSubmatch(string(page), -1) {
		if count := get(strconv.Atoi(line[2])); strings.Contains(line[1], `fallback="true"`) {
			fallbacks += count
		} else if strings.Contains(line[1], `success="true"`) {
			served += count
		}
	}
	return served, fallbacks
}
