package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

const (
	pageKeys = 10_000
	// New values are copies of this many stored ones. The last fifth of each part is random, as in large-fill.
	templates = 64
	partBytes = 2000
	// Kubernetes attaches this many events to one lease of this duration.
	leaseEvents  = 1000
	leaseSeconds = 3660
	// A write is repeated if an earlier write to its object was late.
	attempts = 5
)

type kind struct {
	name       string
	valueBytes int
	// Writes a second for each node.
	rate float64
}

var (
	leases = kind{"leases", 700, 0.1}
	nodes  = kind{"nodes", 55_000, 0.0033}
	pods   = kind{"pods", 10_000, 0.03}
	// Each write creates a new event.
	events = kind{"events", 1000, 0.02}
)

func (k kind) keys() (first, end []byte) {
	return []byte("/registry/" + k.name + "/"), []byte("/registry/" + k.name + "0")
}

type object struct {
	key      []byte
	revision atomic.Int64
}

// A resource is the objects of one kind, and their connection.
type resource struct {
	kind
	connection    *grpc.ClientConn
	kv            pb.KVClient
	startRevision int64
	objects       []*object
	values        []*mvccpb.KeyValue
	lease         atomic.Int64
	// The revision of the newest acknowledged write.
	written atomic.Int64
}

// connect keeps the library's default flow control, as etcd's client does.
func connect(k kind, endpoint string, transport credentials.TransportCredentials) (*resource, error) {
	connection, err := grpc.NewClient("passthrough:///"+endpoint, grpc.WithTransportCredentials(transport),
		grpc.WithNoProxy(), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	return &resource{kind: k, connection: connection, kv: pb.NewKVClient(connection)}, err
}

// prepare reads the keys with their mod revisions, and the values that later writes copy.
func (r *resource) prepare(ctx context.Context) error {
	stored := r.kind
	if stored == events {
		stored = pods
	}
	first, end := stored.keys()
	page, err := r.kv.Range(ctx, &pb.RangeRequest{Key: first, RangeEnd: end, Limit: templates})
	if err != nil {
		return err
	}
	if len(page.Kvs) == 0 {
		return fmt.Errorf("%s are missing: run large-fill first", stored.name)
	}
	r.values, r.startRevision = page.Kvs, page.Header.Revision
	if r.kind == events {
		return r.grant(ctx)
	}
	err = r.list(ctx, true, func(kv *mvccpb.KeyValue) {
		found := &object{key: kv.Key}
		found.revision.Store(kv.ModRevision)
		r.objects = append(r.objects, found)
	})
	rand.Shuffle(len(r.objects), func(a, b int) { r.objects[a], r.objects[b] = r.objects[b], r.objects[a] })
	return err
}

// list reads all objects in pages at the revision of the first page.
func (r *resource) list(ctx context.Context, keysOnly bool, take func(*mvccpb.KeyValue)) error {
	first, end := r.keys()
	request := &pb.RangeRequest{Key: first, RangeEnd: end, Limit: pageKeys, KeysOnly: keysOnly}
	var expected, listed int64
	for {
		page, err := r.kv.Range(ctx, request)
		if err != nil {
			return err
		}
		if request.Revision == 0 {
			request.Revision, expected = page.Header.Revision, page.Count
		}
		for _, kv := range page.Kvs {
			take(kv)
			request.Key = kv.Key
		}
		request.Key = append(slices.Clip(request.Key), 0)
		if listed += int64(len(page.Kvs)); !page.More {
			break
		}
	}
	if listed != expected {
		return fmt.Errorf("a list has %d of %d keys", listed, expected)
	}
	return nil
}

func (r *resource) grant(ctx context.Context) error {
	granted, err := pb.NewLeaseClient(r.connection).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: leaseSeconds})
	if err == nil {
		r.lease.Store(granted.ID)
	}
	return err
}

// value is a new value that ends with the time at which its write is due.
func (r *resource) value(due time.Duration) []byte {
	value := slices.Clone(r.values[rand.IntN(len(r.values))].Value[:r.valueBytes])
	for part := range slices.Chunk(value, partBytes) {
		for at := len(part) - len(part)/5; at+8 <= len(part); at += 8 {
			binary.LittleEndian.PutUint64(part[at:], rand.Uint64())
		}
	}
	binary.LittleEndian.PutUint64(value[len(value)-8:], uint64(due))
	return value
}

// write makes the guarded write with this index, and returns its revision.
func (r *resource) write(ctx context.Context, index int, due time.Duration) (int64, error) {
	target := &object{}
	if r.kind == events {
		target.key = fmt.Appendf(nil, "/registry/events/team-%02d/web-%016x", index%50, rand.Uint64())
		if index%leaseEvents == leaseEvents-1 {
			if err := r.grant(ctx); err != nil {
				return 0, err
			}
		}
	} else {
		target = r.objects[index%len(r.objects)]
	}
	put := &pb.PutRequest{Key: target.key, Value: r.value(due), Lease: r.lease.Load()}
	for range attempts {
		guard := &pb.Compare_ModRevision{ModRevision: target.revision.Load()}
		response, err := r.kv.Txn(ctx, &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: target.key, Target: pb.Compare_MOD, TargetUnion: guard}},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}},
			Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: target.key}}}},
		})
		if err != nil {
			return 0, err
		}
		if response.Succeeded {
			target.revision.Store(response.Header.Revision)
			return response.Header.Revision, nil
		}
		found := response.Responses[0].GetResponseRange().GetKvs()
		if len(found) == 0 {
			return 0, errors.New("an object has disappeared")
		}
		target.revision.Store(found[0].ModRevision)
	}
	return 0, errors.New("too many conflicts")
}

// watch passes the revision of each event to take, and when its write was due, until the watch fails.
func (r *resource) watch(ctx context.Context, take func(revision int64, due time.Duration)) error {
	stream, err := pb.NewWatchClient(r.connection).Watch(ctx)
	if err != nil {
		return err
	}
	first, end := r.keys()
	create := &pb.WatchCreateRequest{Key: first, RangeEnd: end, StartRevision: r.startRevision + 1, PrevKv: true}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		return err
	}
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if response.Canceled {
			return fmt.Errorf("canceled: %q, compacted at %d", response.CancelReason, response.CompactRevision)
		}
		for _, event := range response.Events {
			value := event.Kv.GetValue()
			if len(value) != r.valueBytes {
				return errors.New("an event lacks its value")
			}
			take(event.Kv.ModRevision, time.Duration(binary.LittleEndian.Uint64(value[len(value)-8:])))
		}
	}
}
