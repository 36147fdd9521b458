package main

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

const (
	// While this many writes wait for their responses, a further write fails without being sent.
	backlogMax = 20_000
	// After the last write is due, responses and events have this long to arrive.
	drain    = 20 * time.Second
	poll     = 20 * time.Millisecond
	watchers = 2
)

// A run is writes in an open loop, with watchers, compactions and lists beside them.
type run struct {
	options
	begin    time.Time
	backlog  atomic.Int64
	revision atomic.Int64

	mutex sync.Mutex
	// By kind. Failed writes are in refusals.
	writes   map[string]latencies
	refusals latencies
	watchLag latencies
	bytesPut int
	failures map[string]int
	lists    []report
}

func listAlone(ctx context.Context, o options) (report, error) {
	r, err := connect(pods, o.endpoints[0], o.transport)
	if err != nil {
		return nil, err
	}
	return timedList(ctx, r, o.pids)
}

// timedList also reports the progress of a list that fails.
func timedList(ctx context.Context, r *resource, pids []string) (report, error) {
	keys, end := 0, stretch(pids)
	err := r.list(ctx, false, func(*mvccpb.KeyValue) { keys++ })
	figures := end()
	figures["keys"] = keys
	return figures, err
}

func runLoad(ctx context.Context, o options) (report, error) {
	resources := map[kind]*resource{}
	for turn, k := range []kind{pods, leases, nodes, events} {
		r, err := connect(k, o.endpoints[turn%len(o.endpoints)], o.transport)
		if err == nil {
			err = r.prepare(ctx)
		}
		if err != nil {
			return nil, err
		}
		resources[k] = r
	}
	r := &run{options: o, begin: time.Now(), writes: map[string]latencies{}, failures: map[string]int{}, lists: []report{}}
	r.revision.Store(resources[pods].startRevision)
	end := stretch(o.pids)
	loaded, stopLoad := context.WithTimeout(ctx, o.measured)
	defer stopLoad()
	draining, stopDrain := context.WithTimeout(ctx, o.measured+drain)
	defer stopDrain()
	var tasks, watches sync.WaitGroup
	var haveWritten atomic.Bool
	for _, each := range resources {
		tasks.Go(func() { r.send(draining, each, &tasks) })
		for watcher := 0; watcher < watchers && each.kind != events; watcher++ {
			watches.Go(func() { r.watch(draining, each, &haveWritten) })
		}
	}
	tasks.Go(func() { r.compact(draining, resources[pods]) })
	tasks.Go(func() { r.list(loaded, resources[pods]) })
	<-loaded.Done()
	figures := end()
	tasks.Wait()
	haveWritten.Store(true)
	watches.Wait()
	maps.Copy(figures, r.report())
	return figures, nil
}

func (r *run) note(record func()) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	record()
}

func (r *run) fail(what string, err error) {
	if err != nil {
		r.note(func() { r.failures[what+": "+err.Error()]++ })
	}
}

func (r *run) since(due time.Duration) time.Duration {
	return time.Since(r.begin) - due
}

// send starts each write when it is due.
func (r *run) send(ctx context.Context, to *resource, tasks *sync.WaitGroup) {
	rate := to.rate * float64(r.nodes)
	for index := range int(rate * r.measured.Seconds()) {
		due := seconds(float64(index) / rate)
		time.Sleep(-r.since(due))
		if r.backlog.Load() >= backlogMax {
			r.fail(to.name, errors.New("not sent, because the backlog is full"))
			continue
		}
		r.backlog.Add(1)
		tasks.Go(func() {
			revision, err := to.write(ctx, index, due)
			latency := r.since(due)
			r.backlog.Add(-1)
			r.fail(to.name, err)
			r.note(func() {
				if err != nil {
					r.refusals = append(r.refusals, latency)
					return
				}
				r.revision.Store(max(revision, r.revision.Load()))
				to.written.Store(max(revision, to.written.Load()))
				r.writes[to.name] = append(r.writes[to.name], latency)
				r.bytesPut += to.valueBytes
			})
		})
	}
}

// isOver also holds if the server has noticed the deadline before the context has.
func (r *run) isOver() bool {
	return r.since(r.measured) >= 0
}

// watch ends when it has the event of the last write.
func (r *run) watch(ctx context.Context, of *resource, haveWritten *atomic.Bool) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var seen atomic.Int64
	hasAll := func() bool { return haveWritten.Load() && seen.Load() >= of.written.Load() }
	go func() {
		for ctx.Err() == nil && !hasAll() {
			time.Sleep(poll)
		}
		stop()
	}()
	err := of.watch(ctx, func(revision int64, due time.Duration) {
		r.note(func() { r.watchLag = append(r.watchLag, r.since(due)) })
		seen.Store(revision)
	})
	if !hasAll() {
		r.fail("watch", err)
	}
}

// rounds begin after a quarter of the interval, so that short runs have one.
func (r *run) rounds(round func()) {
	for at := r.interval / 4; at < r.measured && !r.isOver(); at += r.interval {
		time.Sleep(-r.since(at))
		round()
	}
}

// compact compacts to the revision of the round before, as Kubernetes does.
func (r *run) compact(ctx context.Context, through *resource) {
	revision := r.revision.Load()
	r.rounds(func() {
		request := &pb.CompactionRequest{Revision: revision}
		revision = r.revision.Load()
		_, err := through.kv.Compact(ctx, request)
		r.fail("compaction", err)
	})
}

// list is cut off when the writes end, because its rest would not be under load.
func (r *run) list(ctx context.Context, of *resource) {
	r.rounds(func() {
		figures, err := timedList(ctx, of, r.pids)
		if !r.isOver() {
			r.fail("list", err)
		}
		r.note(func() { r.lists = append(r.lists, figures) })
	})
}

func (r *run) report() report {
	var all latencies
	kinds, failed := report{}, 0
	for name, own := range r.writes {
		kinds[name], all = own.report(), append(all, own...)
	}
	for _, count := range r.failures {
		failed += count
	}
	figures := all.report()
	maps.Copy(figures, report{
		"ops_per_s": float64(len(all)) / r.measured.Seconds(), "bytes_put": r.bytesPut, "kinds": kinds,
		"refusals": r.refusals.report(), "errors": failed, "failures": r.failures,
		"watch_lag": r.watchLag.report(), "lists": r.lists,
	})
	return figures
}
