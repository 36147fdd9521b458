package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// The number of puts, and of attempts to connect, that are in flight during the preparation.
	preparers   = 32
	resumePause = 100 * time.Millisecond
)

// A crowd is clients that resume a watch on one range at the same time, as they do after a partition.
type crowd struct {
	options
	clients    int
	values     int
	valueBytes int
	revisions  int
	delay      time.Duration

	prefix string
	// The revision of the first value. Each value has a revision of its own.
	first  int64
	events atomic.Int64
	resets atomic.Int64
}

func crowdFlags(flags *flag.FlagSet) *crowd {
	c := &crowd{}
	flags.IntVar(&c.clients, "clients", 300, "resume: the number of clients, each with its own connection and loopback address")
	flags.IntVar(&c.values, "values", 2000, "resume: the number of values that are written before the watches start")
	flags.IntVar(&c.valueBytes, "value-bytes", 10_000, "resume: the size of a value")
	flags.IntVar(&c.revisions, "revisions", 100, "resume: each client starts at one of this many first values")
	flags.DurationVar(&c.delay, "delay", 0, "resume: the time that a client takes for each event, such as 20ms")
	return c
}

// resume writes the values and connects the clients, and then measures the watches. It requires a server on an IPv4
// loopback address that has no other writer.
func (c *crowd) resume(ctx context.Context, o options) (report, error) {
	if min(c.clients, c.values, c.revisions) < 1 || c.valueBytes < 0 {
		return nil, errors.New("--clients, --values and --revisions must be positive, and --value-bytes must not be negative")
	}
	c.options = o
	c.prefix = fmt.Sprintf("resume/%x", time.Now().UnixMilli())
	if err := c.fill(ctx); err != nil {
		return nil, fmt.Errorf("cannot write the values: %w", err)
	}
	connections := make([]*grpc.ClientConn, c.clients)
	_, err := inParallel(c.clients, preparers, func(client int) (err error) {
		if connections[client], err = c.dial(client); err == nil {
			_, err = c.revision(ctx, connections[client])
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("cannot connect all clients: %w", err)
	}
	begin := time.Now()
	complete, err := inParallel(c.clients, c.clients, func(client int) error {
		return c.catchUp(ctx, connections[client], c.first+int64(client%min(c.revisions, c.values)))
	})
	figures := report{
		"seconds": time.Since(begin).Seconds(), "clients": c.clients, "complete": complete,
		"events": c.events.Load(), "resets": c.resets.Load(),
	}
	if err != nil {
		figures["first_error"] = err.Error()
	}
	return figures, nil
}

// inParallel returns the number of tasks that have succeeded, and the first error.
func inParallel(tasks, width int, task func(int) error) (succeeded int, first error) {
	var mutex sync.Mutex
	var workers sync.WaitGroup
	for worker := range width {
		workers.Go(func() {
			for index := worker; index < tasks; index += width {
				err := task(index)
				mutex.Lock()
				if err == nil {
					succeeded++
				} else if first == nil {
					first = err
				}
				mutex.Unlock()
			}
		})
	}
	workers.Wait()
	return succeeded, first
}

func (c *crowd) dial(client int) (*grpc.ClientConn, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(client/250), byte(client%250+1))}}
	return grpc.NewClient("passthrough:///"+c.endpoints[0],
		grpc.WithTransportCredentials(c.transport),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp4", address)
		}))
}

func (c *crowd) revision(ctx context.Context, connection *grpc.ClientConn) (int64, error) {
	response, err := pb.NewKVClient(connection).Range(ctx, &pb.RangeRequest{Key: []byte(c.prefix)})
	return response.GetHeader().GetRevision(), err
}

func (c *crowd) fill(ctx context.Context) error {
	connection, err := c.dial(0)
	if err != nil {
		return err
	}
	defer connection.Close()
	before, err := c.revision(ctx, connection)
	if err != nil {
		return err
	}
	c.first = before + 1
	_, err = inParallel(c.values, preparers, func(index int) error {
		put := &pb.PutRequest{Key: fmt.Appendf(nil, "%s/%d", c.prefix, index), Value: make([]byte, c.valueBytes)}
		rand.Read(put.Value)
		response, err := pb.NewKVClient(connection).Put(ctx, put)
		if err == nil && response.Header.Revision > c.last() {
			return errors.New("another client writes to the server; stop it")
		}
		return err
	})
	return err
}

func (c *crowd) last() int64 {
	return c.first + int64(c.values) - 1
}

// catchUp resumes after the same errors as etcd's client does. Unlike that client, it gives up if it cannot connect
// again, so that the run ends as soon as the server is killed.
func (c *crowd) catchUp(ctx context.Context, connection *grpc.ClientConn, next int64) error {
	for attempt := 0; ; attempt++ {
		streamCtx, cancel := context.WithCancel(ctx)
		stream, err := pb.NewWatchClient(connection).Watch(streamCtx)
		if err != nil {
			cancel()
			return err
		}
		if attempt > 0 {
			c.resets.Add(1)
		}
		next, err = c.receive(ctx, stream, next)
		cancel()
		if code := status.Code(err); code != codes.Internal && code != codes.Unavailable {
			return err
		}
		time.Sleep(resumePause)
	}
}

// receive returns the first revision that has not arrived.
func (c *crowd) receive(ctx context.Context, stream pb.Watch_WatchClient, next int64) (int64, error) {
	create := &pb.WatchCreateRequest{Key: []byte(c.prefix + "/"), RangeEnd: []byte(c.prefix + "0"), StartRevision: next}
	// If Send fails, Recv returns the reason.
	_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	for next <= c.last() {
		response, err := stream.Recv()
		if err != nil {
			return next, err
		}
		if response.Canceled {
			return next, fmt.Errorf("the server cancelled the watch: %q", response.CancelReason)
		}
		for _, event := range response.Events {
			if event.Kv.ModRevision != next || len(event.Kv.Value) != c.valueBytes {
				return next, fmt.Errorf("received revision %d with %d bytes, expected revision %d with %d bytes",
					event.Kv.ModRevision, len(event.Kv.Value), next, c.valueBytes)
			}
			next++
		}
		c.events.Add(int64(len(response.Events)))
		select {
		case <-time.After(c.delay * time.Duration(len(response.Events))):
		case <-ctx.Done():
			return next, ctx.Err()
		}
	}
	return next, nil
}
