package main

// One request to one server, by gRPC or by JSON, and the form in which answers are compared.

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
)

const callLimit = 20 * time.Second

type method struct {
	name     string
	path     string // in the JSON gateway, if it is there
	response proto.Message
}

var (
	kvRange        = method{"etcdserverpb.KV/Range", "kv/range", &pb.RangeResponse{}}
	kvRangeStream  = method{"etcdserverpb.KV/RangeStream", "", &pb.RangeStreamResponse{}}
	kvPut          = method{"etcdserverpb.KV/Put", "kv/put", &pb.PutResponse{}}
	kvDeleteRange  = method{"etcdserverpb.KV/DeleteRange", "kv/deleterange", &pb.DeleteRangeResponse{}}
	kvTxn          = method{"etcdserverpb.KV/Txn", "kv/txn", &pb.TxnResponse{}}
	kvCompact      = method{"etcdserverpb.KV/Compact", "kv/compaction", &pb.CompactionResponse{}}
	leaseGrant     = method{"etcdserverpb.Lease/LeaseGrant", "lease/grant", &pb.LeaseGrantResponse{}}
	leaseRevoke    = method{"etcdserverpb.Lease/LeaseRevoke", "lease/revoke", &pb.LeaseRevokeResponse{}}
	leaseKeepAlive = method{"etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive", &pb.LeaseKeepAliveResponse{}}
	leaseTTL       = method{"etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive", &pb.LeaseTimeToLiveResponse{}}
	leaseLeases    = method{"etcdserverpb.Lease/LeaseLeases", "lease/leases", &pb.LeaseLeasesResponse{}}
	alarm          = method{"etcdserverpb.Maintenance/Alarm", "maintenance/alarm", &pb.AlarmResponse{}}
	authenticate   = method{"etcdserverpb.Auth/Authenticate", "auth/authenticate", &pb.AuthenticateResponse{}}
)

type server struct {
	address string
	conn    *grpc.ClientConn
	token   string            // that its calls have, if any
	tokens  map[string]string // by user
}

func dial(address string) *server {
	return &server{address: address, conn: get(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy(), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30))))}
}

func (s *server) signed(ctx context.Context) context.Context {
	if s.token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "token", s.token)
}

// An answer is compared by its tree, which is decoded JSON, and shown by its text.
type answer struct {
	tree    any
	text    string
	message proto.Message // nil after an error, and from the gateway
}

func show(message proto.Message) string { return prototext.MarshalOptions{}.Format(message) }

func answerOf(message proto.Message, err error) answer {
	if err != nil {
		failure := status.Convert(err)
		text := fmt.Sprintf("%s: %s", failure.Code(), failure.Message())
		return answer{tree: map[string]any{"failure": text}, text: text}
	}
	var tree any
	must(json.Unmarshal(get(protojson.MarshalOptions{UseProtoNames: true}.Marshal(message)), &tree))
	return answer{normalize(tree), show(message), message}
}

func (s *server) call(m method, request proto.Message) answer {
	ctx, cancel := context.WithTimeout(context.Background(), callLimit)
	defer cancel()
	return s.callUntil(ctx, m, request)
}

// callUntil joins the parts of a stream, since each server may cut them as it likes.
func (s *server) callUntil(ctx context.Context, m method, request proto.Message) answer {
	ctx, cancel := context.WithCancel(s.signed(ctx))
	defer cancel()
	name, whole := "/"+m.name, m.response.ProtoReflect().New().Interface()
	if m != kvRangeStream && m != leaseKeepAlive {
		return answerOf(whole, s.conn.Invoke(ctx, name, request, whole))
	}
	stream, err := s.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: m == leaseKeepAlive}, name)
	if err != nil {
		return answerOf(nil, err)
	}
	// A failure to send shows when receiving.
	_ = stream.SendMsg(request)
	_ = stream.CloseSend()
	for {
		part := whole.ProtoReflect().New().Interface()
		if err := stream.RecvMsg(part); err == io.EOF {
			return answerOf(whole, nil)
		} else if err != nil {
			return answerOf(nil, err)
		}
		if streamed, ok := whole.(*pb.RangeStreamResponse); ok {
			if r := streamed.RangeResponse; r.GetHeader() != nil || r.GetMore() || r.GetCount() != 0 {
				return answerOf(nil, fmt.Errorf("a part before the last has a header, more or count"))
			}
		}
		proto.Merge(whole, part)
	}
}

var web = &http.Client{Timeout: callLimit, Transport: &http.Transport{}}

// post reads so many JSON values from the response.
func (s *server) post(path, contentType, body string, values int) answer {
	return s.postUntil(context.Background(), path, contentType, body, values)
}

func (s *server) postUntil(ctx context.Context, path, contentType, body string, values int) answer {
	request := get(http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.address+path, strings.NewReader(body)))
	request.Header.Set("Content-Type", contentType)
	if s.token != "" {
		request.Header.Set("Authorization", s.token)
	}
	response, err := web.Do(request)
	if err != nil {
		return answerOf(nil, err)
	}
	defer response.Body.Close()
	var text bytes.Buffer
	var trees []any
	for decoder := json.NewDecoder(io.TeeReader(response.Body, &text)); len(trees) < values; {
		var tree any
		if err := decoder.Decode(&tree); err != nil {
			trees = append(trees, "no JSON")
			break
		}
		trees = append(trees, normalize(tree))
	}
	return answer{
		tree: map[string]any{"status": response.StatusCode, "body": trees},
		text: fmt.Sprintf("%d %s", response.StatusCode, strings.TrimSpace(text.String())),
	}
}

// normalize removes what may differ between two correct servers.
func normalize(tree any) any {
	switch node := tree.(type) {
	case []any:
		for _, child := range node {
			normalize(child)
		}
	case map[string]any:
		delete(node, "cluster_id")
		delete(node, "member_id")
		delete(node, "raft_term")
		// Quorate's gateway has this for clients of etcd 3.4.
		delete(node, "grpc_code")
		if ttl, ok := node["TTL"].(string); ok && node["grantedTTL"] != nil && !strings.HasPrefix(ttl, "-") {
			node["TTL"] = "remaining"
		}
		// For clients of etcd 3.4, Quorate's gateway repeats the text of an error.
		if text, ok := node["error"].(string); ok && node["message"] == text {
			delete(node, "error")
		}
		// etcd lists a lease's keys in the order of a hash table, and leases by their remaining time.
		for _, field := range []string{"keys", "leases"} {
			if list, ok := node[field].([]any); ok {
				slices.SortFunc(list, func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
			}
		}
		for _, child := range node {
			normalize(child)
		}
	}
	return tree
}

// difference names the first field in which two trees differ, and is empty if they are equal.
func difference(a, b any) string {
	switch left := a.(type) {
	case []any:
		right, ok := b.([]any)
		if !ok || len(left) != len(right) {
			return " (length)"
		}
		for i := range left {
			if found := difference(left[i], right[i]); found != "" {
				return found
			}
		}
	case map[string]any:
		right, ok := b.(map[string]any)
		if !ok {
			return " (presence)"
		}
		if left["failure"] != right["failure"] {
			return fmt.Sprintf(" (%.70v, not %.70v)", left["failure"], right["failure"])
		}
		both := maps.Clone(left)
		maps.Copy(both, right)
		for _, field := range slices.Sorted(maps.Keys(both)) {
			if found := difference(left[field], right[field]); found != "" {
				return "." + field + found
			}
		}
	default:
		if a != b {
			return " (value)"
		}
	}
	return ""
}
