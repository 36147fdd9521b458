package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	stalledTimeout = 110 * time.Second
	resetsMetric   = "metastore_stalled_resets_total"
	streamsMetric  = "etcd_debugging_mvcc_watch_stream_total"
	// Together these values exceed the largest window of grpc-go, which is 16 MiB.
	missedValues     = 200
	missedValueBytes = 100_000
	unreadValueBytes = 1_000_000
	// The time that core has to release streams that were reset or closed.
	releaseTimeout = 2 * time.Second
)

// stalled stops real clients until core resets their watch streams. It requires a core that has no other clients.
func stalled(args []string) int {
	flags := flag.NewFlagSet("stalled", flag.ExitOnError)
	endpoint := flags.String("endpoint", "http://127.0.0.1:2379", "client URL of the server")
	node := flags.String("node", "", "the path of tests/clients/node/run; without it, only the Go client is checked")
	unread := flags.Int("unread", 128, "the number of streams that do not read their value of 1 MB")
	flags.Parse(args)
	c := check{"stopped_clients_resume_after_a_reset", func(s *scope) {
		watchers := []*watcherProcess{s.startWatcher("Go", must(os.Executable()), "print-events", s.endpoint)}
		if *node != "" {
			watchers = append(watchers, s.startWatcher("Node.js", *node, s.endpoint, "print-events"))
		}
		stoppedClientsResume(s, watchers, *unread)
	}}
	if err := runOne(c, *endpoint, stalledTimeout); err != nil {
		fmt.Printf("FAIL %s: %v\n", c.name, err)
		return 1
	}
	fmt.Printf("ok %s\n", c.name)
	return 0
}

func stoppedClientsResume(s *scope, watchers []*watcherProcess, unread int) {
	resets := s.metric(resetsMetric)
	same(streamsMetric, s.metric(streamsMetric), len(watchers))
	early := s.putWatched("early", 3, 10)
	for _, watcher := range watchers {
		same(watcher.name+": disconnections before the stop", len(watcher.receives(early)), 0)
		ok(watcher.process.Signal(syscall.SIGSTOP))
	}
	missed := s.putWatched("stopped", missedValues, missedValueBytes)
	revisions := make([]int64, unread)
	for index := range revisions {
		revisions[index] = s.put(s.unreadKey(index), strings.Repeat("u", unreadValueBytes))
	}
	// The counter includes the unread streams, so only the gauge shows that the clients' streams have ended.
	s.eventually("the streams of the stopped clients are reset", func() bool {
		s.exhaustUntilReset(revisions)
		deadline := time.Now().Add(releaseTimeout)
		s.eventually("the streams of the stopped clients are reset", func() bool {
			return s.metric(streamsMetric) == 0 || time.Now().After(deadline)
		})
		return s.metric(streamsMetric) == 0
	})
	expect(s.metric(resetsMetric) >= resets+len(watchers), "%s has not counted every client", resetsMetric)
	missed = append(missed, s.putWatched("reset", 3, 10)...)
	for _, watcher := range watchers {
		ok(watcher.process.Signal(syscall.SIGCONT))
		reasons := watcher.receives(missed)
		expect(len(reasons) > 0, "%s: the client has not reconnected", watcher.name)
		fmt.Printf("%s resumed after: %s\n", watcher.name, strings.Join(reasons, "; "))
	}
	// A repetition of the last events would arrive before these.
	late := s.putWatched("late", 3, 10)
	for _, watcher := range watchers {
		watcher.receives(late)
	}
}

func (s *scope) unreadKey(index int) string { return s.key(fmt.Sprint("unread/", index)) }

// putWatched returns the lines that a watcher must print for the new values.
func (s *scope) putWatched(name string, count, valueBytes int) (lines []string) {
	for index := range count {
		key := s.key(fmt.Sprint("watched/", name, "/", index))
		value := fmt.Sprintf("%*d", valueBytes, index)
		lines = append(lines, eventLine(s.put(key, value), []byte(key), []byte(value)))
	}
	return lines
}

func eventLine(revision int64, key, value []byte) string {
	return fmt.Sprintf("event %d %s %x", revision, key, sha256.Sum256(value))
}

// exhaustUntilReset holds the memory for watch events with streams that do not read, until core resets any stream.
func (s *scope) exhaustUntilReset(revisions []int64) {
	before := s.metric(resetsMetric)
	for index, revision := range revisions {
		// Each stream has its own address, so that the share of one client does not limit them.
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(index/250), byte(index%250+1))}}
		connection := must(grpc.NewClient(must(grpcTarget(s.endpoint)),
			grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithStaticStreamWindowSize(64<<10),
			grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
				return dialer.DialContext(ctx, "tcp4", address)
			})))
		defer connection.Close()
		stream := must(pb.NewWatchClient(connection).Watch(s.ctx))
		create := &pb.WatchCreateRequest{Key: []byte(s.unreadKey(index)), StartRevision: revision}
		ok(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	}
	s.eventually(resetsMetric+" increases", func() bool { return s.metric(resetsMetric) > before })
}

// metric returns the sum of all series of a metric.
func (s *scope) metric(name string) (sum int) {
	client := http.Client{Timeout: 10 * time.Second}
	response := must(client.Get(s.endpoint + "/metrics"))
	defer response.Body.Close()
	found := false
	for line := range strings.Lines(string(must(io.ReadAll(response.Body)))) {
		if strings.HasPrefix(line, name+" ") || strings.HasPrefix(line, name+"{") {
			fields := strings.Fields(line)
			sum += int(must(strconv.ParseFloat(fields[len(fields)-1], 64)))
			found = true
		}
	}
	expect(found, "/metrics does not contain %s", name)
	return sum
}

// A watcherProcess watches the prefix in its last argument until its standard input closes. It prints "watching PID"
// once, an eventLine for each event, and "disconnected REASON" whenever its stream fails.
type watcherProcess struct {
	name    string
	process *os.Process
	lines   *bufio.Scanner
}

func (s *scope) startWatcher(name, program string, args ...string) *watcherProcess {
	output, printed, err := os.Pipe()
	ok(err)
	deadline, _ := s.ctx.Deadline()
	ok(output.SetReadDeadline(deadline))
	command := exec.Command(program, append(args, s.key("watched/"))...)
	command.Stdout, command.Stderr = printed, os.Stderr
	input := must(command.StdinPipe())
	ok(command.Start())
	printed.Close()
	s.atEnd(func() { input.Close(); command.Wait(); output.Close() })
	watcher := &watcherProcess{name: name, lines: bufio.NewScanner(output)}
	// Node.js is a descendant of the command, so the watcher reports its own pid.
	pid := must(strconv.Atoi(strings.TrimPrefix(watcher.line("its pid"), "watching ")))
	watcher.process = must(os.FindProcess(pid))
	s.atEnd(func() { watcher.process.Signal(syscall.SIGCONT) })
	return watcher
}

func (w *watcherProcess) line(awaited string) string {
	if !w.lines.Scan() {
		fail("%s: the client has not printed %s: %v", w.name, awaited, cmp.Or(w.lines.Err(), io.EOF))
	}
	return w.lines.Text()
}

// receives requires exactly these events in this order, and returns the reasons of the disconnections among them.
func (w *watcherProcess) receives(events []string) (reasons []string) {
	for len(events) > 0 {
		line := w.line(events[0])
		if reason, is := strings.CutPrefix(line, "disconnected "); is {
			reasons = append(reasons, reason)
			continue
		}
		same(w.name, line, events[0])
		events = events[1:]
	}
	return reasons
}

// printEvents is the watcherProcess of etcd's Go client. The library alone resumes the watch.
func printEvents(endpoint, prefix string) int {
	go func() {
		io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	client := must(clientv3.New(clientv3.Config{
		Endpoints:   []string{endpoint},
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithChainStreamInterceptor(printFailures)},
	}))
	for response := range client.Watch(context.Background(), prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
		if err := response.Err(); err != nil {
			fmt.Println("failed", err)
		} else if response.Created {
			fmt.Println("watching", os.Getpid())
		}
		for _, event := range response.Events {
			fmt.Println(eventLine(event.Kv.ModRevision, event.Kv.Key, event.Kv.Value))
		}
	}
	return 1
}

func printFailures(ctx context.Context, description *grpc.StreamDesc, connection *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	printReason := grpc.OnFinish(func(err error) { fmt.Println("disconnected", err) })
	return open(ctx, description, connection, method, append(options, printReason)...)
}
