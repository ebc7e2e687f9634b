// Runs every test that k8s.io/apiserver exports for a storage layer on its etcd3 store, each against a new cluster.
//
// Left out is RunTestOptionalWatchBookmarksWithCorrectResourceVersion, whose bookmarks only the watch cache sends.
package storage

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	"k8s.io/apimachinery/pkg/api/apitesting"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	etcdfeature "k8s.io/apiserver/pkg/storage/feature"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/component-base/featuregate"
	gatetesting "k8s.io/component-base/featuregate/testing"
	"k8s.io/utils/clock"
)

var serve = flag.String("serve", "", "a command that starts a cluster, prints its addresses, and keeps it until its input ends")

// The suite expects stored values to begin with this.
const valuePrefix = "test!"

var pods = schema.GroupResource{Resource: "pods"}

// A fixture is a store whose transformer, codec and parser of keys a test can change while it runs.
type fixture struct {
	storage.Interface
	client      *kubernetes.Client
	reads       *suite.KVRecorder
	lists       *suite.KubernetesRecorder
	prefixer    *suite.PrefixTransformer
	transformer replaceable
	codec       breakable
	identify    storage.ReverseKeyFunc
}

type replaceable struct {
	current atomic.Pointer[value.Transformer]
	broken  atomic.Bool
}

func (r *replaceable) TransformFromStorage(ctx context.Context, data []byte, about value.Context) ([]byte, bool, error) {
	if r.broken.Load() {
		return nil, false, errors.New("the transformer is broken")
	}
	return (*r.current.Load()).TransformFromStorage(ctx, data, about)
}

func (r *replaceable) TransformToStorage(ctx context.Context, data []byte, about value.Context) ([]byte, error) {
	return (*r.current.Load()).TransformToStorage(ctx, data, about)
}

type breakable struct {
	runtime.Codec
	broken atomic.Bool
}

func (b *breakable) Decode(data []byte, kind *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	if b.broken.Load() {
		return nil, nil, errors.New("the codec is broken")
	}
	return b.Codec.Decode(data, kind, into)
}

func (f *fixture) UnderlyingStorage() storage.Interface { return f.Interface }

func (f *fixture) UpdateTransformer(change suite.TransformerModifier) (undo func()) {
	before := f.transformer.current.Load()
	after := change(*before)
	f.transformer.current.Store(&after)
	return func() { f.transformer.current.Store(before) }
}

func (f *fixture) UpdatePrefixTransformer(change suite.PrefixTransformerModifier) (undo func()) {
	return f.UpdateTransformer(func(value.Transformer) value.Transformer {
		return change(suite.NewPrefixTransformer([]byte(valuePrefix), false))
	})
}

func startCluster(t *testing.T, flags string) []string {
	require.NotEmpty(t, *serve, "run this through scripts/etcd/check")
	command := exec.Command("sh", "-c", *serve+" "+flags)
	command.Stderr = os.Stderr
	input, err := command.StdinPipe()
	require.NoError(t, err)
	output, err := command.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, command.Start())
	t.Cleanup(func() { require.NoError(t, errors.Join(input.Close(), command.Wait())) })
	line, err := bufio.NewReader(output).ReadString('\n')
	require.NoError(t, err)
	return strings.Split(strings.TrimSpace(line), ",")
}

func newFixture(t *testing.T, flags string) *fixture {
	client, err := kubernetes.New(clientv3.Config{Endpoints: startCluster(t, flags), Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	f := &fixture{client: client, lists: suite.NewKubernetesRecorder(client.Kubernetes), identify: suite.PodReverseKeyFunc("/pods", true)}
	f.reads = suite.NewKVRecorder(client.KV, f.lists)
	client.KV, client.Kubernetes = f.reads, f.lists

	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	require.NoError(t, errors.Join(example.AddToScheme(scheme), examplev1.AddToScheme(scheme)))
	f.codec.Codec = apitesting.TestCodec(serializer.NewCodecFactory(scheme), examplev1.SchemeGroupVersion)
	f.prefixer = suite.NewPrefixTransformer([]byte(valuePrefix), false)
	var first value.Transformer = f.prefixer
	f.transformer.current.Store(&first)

	// It would remember that an earlier cluster has refused a call.
	etcdfeature.DefaultFeatureSupportChecker = etcdfeature.NewDefaultFeatureSupportChecker()
	compactor := etcd3.NewCompactor(client.Client, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	leases, versioner := etcd3.NewDefaultLeaseManagerConfig(), storage.APIObjectVersioner{}
	leases.ReuseDurationSeconds = 1
	store, err := etcd3.New(client, compactor, &f.codec,
		func() runtime.Object { return &example.Pod{} }, func() runtime.Object { return &example.PodList{} },
		func(key string) (string, string, error) { return f.identify(key) },
		"", "/pods/", pods, &f.transformer, leases, etcd3.NewDefaultDecoder(&f.codec, versioner), versioner)
	require.NoError(t, err)
	t.Cleanup(store.Close)
	f.Interface = store
	return f
}

func (f *fixture) isStored(ctx context.Context, t *testing.T, key string) {
	response, err := f.client.KV.Get(ctx, key)
	require.NoError(t, err)
	require.Len(t, response.Kvs, 1)
	_, err = runtime.Decode(&f.codec, []byte(strings.TrimPrefix(string(response.Kvs[0].Value), valuePrefix)))
	require.NoError(t, err)
}

func (f *fixture) addRevision(ctx context.Context, t *testing.T) int64 {
	response, err := f.client.KV.Put(ctx, "unrelated", "")
	require.NoError(t, err)
	return response.Header.Revision
}

func (f *fixture) compact(ctx context.Context, t *testing.T, resourceVersion string) {
	revision, err := strconv.ParseInt(resourceVersion, 10, 64)
	require.NoError(t, err)
	marker, err := f.client.KV.Get(ctx, "compact_rev_key")
	require.NoError(t, err)
	var version int64
	for _, row := range marker.Kvs {
		version = row.Version
	}
	_, _, _, err = etcd3.Compact(ctx, f.client.Client, version, revision)
	require.NoError(t, err)
	require.Eventually(t, func() bool { return f.CompactRevision() == revision }, 30*time.Second, 20*time.Millisecond, "the store's watch sees the compaction")
}

// readsNoMore checks that a list has decoded only the objects that it needed, in pages that double up to the store's limit.
func (f *fixture) readsNoMore(t *testing.T, page, objects uint64) {
	require.Equal(t, objects, f.prefixer.GetReadsAndReset(), "decoded objects")
	calls := uint64(1)
	for read := uint64(1); page > 0 && read < objects; calls++ {
		page = min(2*page, 10_000)
		read += page
	}
	require.Equal(t, calls, f.reads.GetReadsAndReset()+f.reads.GetStreamReadsAndReset(), "calls")
}

func (f *fixture) keys(ctx context.Context) (keys []string, err error) {
	response, err := f.client.KV.Get(ctx, "/pods/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	for _, row := range response.Kvs {
		keys = append(keys, string(row.Key))
	}
	return keys, nil
}

// corruption is an error of the private type by which the store knows a corrupt object.
func corruption() error {
	failing := &replaceable{}
	failing.broken.Store(true)
	_, _, err := etcd3.WithCorruptObjErrorHandlingTransformer(failing).TransformFromStorage(context.Background(), nil, nil)
	return err
}

type (
	body  = func(context.Context, *testing.T, *fixture)
	gates = map[featuregate.Feature]bool
)

// on adapts a test that needs only the store.
func on[Store any](test func(context.Context, *testing.T, Store)) body {
	return func(ctx context.Context, t *testing.T, f *fixture) { test(ctx, t, any(f).(Store)) }
}

// with adapts one that needs one more argument.
func with[Store, Argument any](test func(context.Context, *testing.T, Store, Argument), argument func(*fixture) Argument) body {
	return func(ctx context.Context, t *testing.T, f *fixture) { test(ctx, t, any(f).(Store), argument(f)) }
}

func TestStorage(t *testing.T) {
	runWith := func(name string, settings gates, flags string, test body) {
		t.Run(name, func(t *testing.T) {
			for gate, enabled := range settings {
				gatetesting.SetFeatureGateDuringTest(t, utilfeature.DefaultFeatureGate, gate, enabled)
			}
			test(context.Background(), t, newFixture(t, flags))
		})
	}
	run := func(name string, test body) { runWith(name, nil, "", test) }
	stored := func(f *fixture) suite.KeyValidation { return f.isStored }
	compaction := func(f *fixture) suite.Compaction { return f.compact }
	calls := func(f *fixture) suite.CallsValidation { return f.readsNoMore }
	corrupt := func(*fixture) error { return corruption() }
	revision := func(f *fixture) suite.IncreaseRVFunc { return f.addRevision }

	run("CreateWithTTL", on(suite.RunTestCreateWithTTL))
	run("CreateWithKeyExist", on(suite.RunTestCreateWithKeyExist))
	run("Get", with(suite.RunTestGet, revision))
	run("UnconditionalDelete", on(suite.RunTestUnconditionalDelete))
	run("ConditionalDelete", on(suite.RunTestConditionalDelete))
	run("DeleteWithSuggestion", on(suite.RunTestDeleteWithSuggestion))
	run("DeleteWithSuggestionAndConflict", on(suite.RunTestDeleteWithSuggestionAndConflict))
	run("DeleteWithConflict", on(suite.RunTestDeleteWithConflict))
	run("DeleteWithSuggestionOfDeletedObject", on(suite.RunTestDeleteWithSuggestionOfDeletedObject))
	run("ValidateDeletionWithSuggestion", on(suite.RunTestValidateDeletionWithSuggestion))
	run("ValidateDeletionWithOnlySuggestionValid", on(suite.RunTestValidateDeletionWithOnlySuggestionValid))
	run("PreconditionalDeleteWithSuggestion", on(suite.RunTestPreconditionalDeleteWithSuggestion))
	run("PreconditionalDeleteWithOnlySuggestionPass", on(suite.RunTestPreconditionalDeleteWithOnlySuggestionPass))
	run("GetListRecursivePrefix", on(suite.RunTestGetListRecursivePrefix))
	run("ListResourceVersionMatch", on(suite.RunTestListResourceVersionMatch))
	run("ListPaging", on(suite.RunTestListPaging))
	run("NamespaceScopedList", on(suite.RunTestNamespaceScopedList))
	run("KeySchema", on(suite.RunTestKeySchema))
	run("GuaranteedUpdateWithTTL", on(suite.RunTestGuaranteedUpdateWithTTL))
	run("GuaranteedUpdateChecksStoredData", on(suite.RunTestGuaranteedUpdateChecksStoredData))
	run("GuaranteedUpdateWithConflict", on(suite.RunTestGuaranteedUpdateWithConflict))
	run("GuaranteedUpdateWithSuggestionAndConflict", on(suite.RunTestGuaranteedUpdateWithSuggestionAndConflict))
	run("TransformationFailure", on(suite.RunTestTransformationFailure))
	run("Watch", on(suite.RunTestWatch))
	run("ClusterScopedWatch", on(suite.RunTestClusterScopedWatch))
	run("NamespaceScopedWatch", on(suite.RunTestNamespaceScopedWatch))
	run("DeleteTriggerWatch", on(suite.RunTestDeleteTriggerWatch))
	run("WatchFromNonZero", on(suite.RunTestWatchFromNonZero))
	run("DelayedWatchDelivery", on(suite.RunTestDelayedWatchDelivery))
	run("WatchError", on(suite.RunTestWatchError))
	run("WatchContextCancel", on(suite.RunTestWatchContextCancel))
	run("WatcherTimeout", on(suite.RunTestWatcherTimeout))
	run("WatchInitializationSignal", on(suite.RunTestWatchInitializationSignal))
	run("SendInitialEventsBackwardCompatibility", on(suite.RunSendInitialEventsBackwardCompatibility))
	run("WatchErrorIsBlockingFurtherEvents", on(suite.RunWatchErrorIsBlockingFurtherEvents))
	run("Create", with(suite.RunTestCreate, stored))
	run("GuaranteedUpdate", with(suite.RunTestGuaranteedUpdate, stored))
	run("WatchFromZero", with(suite.RunTestWatchFromZero, compaction))
	run("ListInconsistentContinuation", with(suite.RunTestListInconsistentContinuation, compaction))
	run("ListContinuation", with(suite.RunTestListContinuation, calls))
	run("ListContinuationWithFilter", with(suite.RunTestListContinuationWithFilter, calls))
	runWith("ListPaginationRareObject", gates{features.ListFromCacheSnapshot: false}, "", with(suite.RunTestListPaginationRareObject, calls))
	run("GetListNonRecursive", func(ctx context.Context, t *testing.T, f *fixture) {
		suite.RunTestGetListNonRecursive(ctx, t, f.addRevision, f)
	})
	run("CompactRevision", func(ctx context.Context, t *testing.T, f *fixture) {
		suite.RunTestCompactRevision(ctx, t, f, f.addRevision, f.compact)
	})
	run("OptimisticConcurrency", func(ctx context.Context, t *testing.T, f *fixture) {
		suite.RunTestOptimisticConcurrency(ctx, t, f, false, f.lists)
	})
	run("DeleteOnce", func(ctx context.Context, t *testing.T, f *fixture) { suite.RunTestDeleteOnce(ctx, t, f, "", &f.codec) })
	run("UpdateOnce", func(ctx context.Context, t *testing.T, f *fixture) { suite.RunTestUpdateOnce(ctx, t, f, "", &f.codec) })
	run("WatchMultiKeyTransaction", with(suite.RunTestWatchMultiKeyTransaction, func(f *fixture) *clientv3.Client { return f.client.Client }))
	run("WatchResync", func(ctx context.Context, t *testing.T, f *fixture) {
		suite.RunTestWatchResync(ctx, t, f, false, false, f.compact, nil, nil)
	})
	run("WatchWithoutPrevKVReverseError", with(suite.RunTestWatchWithoutPrevKVReverseError, func(f *fixture) error {
		broken := errors.New("the parser of keys is broken")
		f.identify = func(string) (string, string, error) { return "", "", broken }
		return broken
	}))
	runWith("ProgressNotify", nil, "--progress-ms=1000", with(suite.RunOptionalTestProgressNotify, revision))
	runWith("WatchDispatchBookmarkEvents", nil, "--progress-ms=1000", with(suite.RunTestWatchDispatchBookmarkEvents, func(*fixture) bool { return false }))

	for _, enabled := range []bool{false, true} {
		run(fmt.Sprint("Stats,sizes=", enabled), func(ctx context.Context, t *testing.T, f *fixture) {
			if enabled {
				require.NoError(t, f.EnableResourceSizeEstimation(f.keys))
			}
			suite.RunTestStats(ctx, t, f, &f.codec, &f.transformer, enabled)
		})
		for _, namespaced := range []bool{false, true} {
			run(fmt.Sprint("WatchDeleteEventObjectHaveLatestRV,namespaced=", namespaced, ",withoutPrevKV=", enabled), func(ctx context.Context, t *testing.T, f *fixture) {
				watches := suite.NewWatchRecorder(f.client.Watcher)
				f.client.Watcher, f.identify = watches, suite.PodReverseKeyFunc("/pods", namespaced)
				suite.RunTestWatchDeleteEventObjectHaveLatestRV(ctx, t, f, namespaced, enabled, watches)
			})
		}
		suffix, streaming := fmt.Sprint(",RangeStream=", enabled), gates{features.EtcdRangeStream: enabled}
		runWith("List"+suffix, streaming, "", func(ctx context.Context, t *testing.T, f *fixture) {
			suite.RunTestList(ctx, t, f, f.compact, false, f.lists)
			require.Equal(t, enabled, f.reads.GetStreamReadsAndReset() > 0, "RangeStream was called")
			require.True(t, etcdfeature.DefaultFeatureSupportChecker.Supports(storage.RangeStream), "RangeStream was never refused")
			require.True(t, etcdfeature.DefaultFeatureSupportChecker.Supports(storage.RequestWatchProgress), "the version allows progress requests")
		})
		runWith("ConsistentList"+suffix, streaming, "", func(ctx context.Context, t *testing.T, f *fixture) {
			suite.RunTestConsistentList(ctx, t, f, f.addRevision, false, true, false)
		})
		runWith("WatchSemantics"+suffix, streaming, "", on(suite.RunWatchSemantics))
		runWith("WatchSemanticInitialEventsExtended"+suffix, streaming, "", on(suite.RunWatchSemanticInitialEventsExtended))
		runWith("WatchListMatchSingle"+suffix, streaming, "", on(suite.RunWatchListMatchSingle))
	}

	unsafe := gates{features.AllowUnsafeMalformedObjectDeletion: true}
	runWith("WatchWithUnsafeDelete", unsafe, "", with(suite.RunTestWatchWithUnsafeDelete, corrupt))
	runWith("GetListWithoutErrorAggregation", gates{features.AllowUnsafeMalformedObjectDeletion: false}, "", with(suite.RunTestGetListWithoutErrorAggregation, corrupt))
	runWith("GetListWithErrorAggregation", unsafe, "", func(ctx context.Context, t *testing.T, f *fixture) {
		f.Interface = etcd3.NewStoreWithUnsafeCorruptObjectDeletion(f.Interface, pods)
		suite.RunTestGetListWithErrorAggregation(ctx, t, f, corruption())
	})
	runWith("DeleteWithConflictAndMissingExpectedError", unsafe, "", func(ctx context.Context, t *testing.T, f *fixture) {
		suite.RunTestDeleteWithConflictAndMissingExpectedTransformOrDecodeError(ctx, t, f, f.codec.broken.Store)
	})
	runWith("DeleteWithSuggestionAndMissingExpectedError", unsafe, "", func(ctx context.Context, t *testing.T, f *fixture) {
		suite.RunTestDeleteWithSuggestionAndMissingExpectedTransformOrDecodeError(ctx, t, f)
	})
	runWith("DeleteExpectedTransformError", unsafe, "", func(ctx context.Context, t *testing.T, f *fixture) {
		suite.RunTestDeleteExpectedTransformOrDecodeError(ctx, t, f, f.transformer.broken.Store)
	})
	runWith("DeleteExpectedDecodeError", unsafe, "", func(ctx context.Context, t *testing.T, f *fixture) {
		suite.RunTestDeleteExpectedTransformOrDecodeError(ctx, t, f, f.codec.broken.Store)
	})
}
