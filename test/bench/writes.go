package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/actors/control/registry"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	taker "github.com/troupe-sh/troupe/actors/node/history"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// The concurrency and duration of a write measurement.
const (
	callers   = 16
	writeTime = 3 * time.Second
)

// writes measures durable writes against the disk's fsync rate.
func writes(b *bench) {
	syncs := fsyncRate(b)
	ours, cpu, messages := registryRate(b, false)
	supervisionOverhead(b, ours, messages)
	b.add(figure{
		what: fmt.Sprintf("durable writes, %d callers, by the registry", callers), ours: fmt.Sprintf("%.0f/s", ours),
		baseline: fmt.Sprintf("fsync %.0f/s", syncs), ratio: fmt.Sprintf("%.2f", ours/syncs), limit: "≥ 10000/s", missed: ours < 10_000,
	})
	_, withHistory, _ := registryRate(b, true)
	for range 2 { // take the minimum, because background load only adds to it
		_, again, _ := registryRate(b, false)
		cpu = min(cpu, again)
		_, again, _ = registryRate(b, true)
		withHistory = min(withHistory, again)
	}
	b.add(figure{
		what: "CPU of a durable write with its history", ours: withHistory.String(), baseline: "without " + cpu.String(),
		ratio: fmt.Sprintf("%.2f", float64(withHistory)/float64(cpu)), limit: "≤ 1.10 × without", missed: float64(withHistory) > 1.1*float64(cpu),
	})
	roots, users := clientRates(b)
	root, user := medianOf(roots), medianOf(users)
	b.add(figure{
		what: fmt.Sprintf("durable writes, %d callers, over REST", callers), ours: rates(roots),
		baseline: fmt.Sprintf("registry %.0f/s", ours), ratio: fmt.Sprintf("%.2f", root/ours),
	})
	b.add(figure{
		what: "the same by a user with a role", ours: rates(users), baseline: fmt.Sprintf("root %.0f/s", root),
		ratio: fmt.Sprintf("%.2f", user/root), limit: "≥ 0.90 × root", missed: user < 0.9*root,
	})
}

// rates formats the median, with half the range as a percentage.
func rates(all []float64) string {
	return fmt.Sprintf("%.0f/s ±%.0f%%", medianOf(all), 50*(slices.Max(all)-slices.Min(all))/medianOf(all))
}

// fsyncRate returns the disk's synced 4 KiB writes per second.
func fsyncRate(b *bench) float64 {
	dir, err := os.MkdirTemp("", "fsync")
	must.Succeed(b, err)
	defer os.RemoveAll(dir)
	f, err := os.Create(filepath.Join(dir, "f"))
	must.Succeed(b, err)
	defer f.Close()
	block := make([]byte, 4096)
	n, from := 0, time.Now()
	for time.Since(from) < writeTime {
		_, err := f.WriteAt(block, int64(n%1024)*4096)
		must.Succeed(b, err)
		must.Succeed(b, f.Sync())
		n++
	}
	return float64(n) / time.Since(from).Seconds()
}

// rate calls f concurrently for writeTime, and returns the calls per second.
func rate(b *bench, f func(caller, n int) error) float64 {
	var done atomic.Int64
	var failed atomic.Pointer[error]
	var g sync.WaitGroup
	from := time.Now()
	for c := range callers {
		g.Go(func() {
			for n := 0; time.Since(from) < writeTime && failed.Load() == nil; n++ {
				if err := f(c, n); err != nil {
					failed.Store(&err)
					return
				}
				done.Add(1)
			}
		})
	}
	g.Wait()
	if err := failed.Load(); err != nil {
		b.Fatalf("write: %v", *err)
	}
	return float64(done.Load()) / time.Since(from).Seconds()
}

// registryRate commits directly to a registry actor with a journal on disk, as the API server does. It returns the
// write rate, and the CPU time and actor messages per write.
func registryRate(b *bench, withHistory bool) (perSecond float64, cpu time.Duration, messages float64) {
	dir, err := os.MkdirTemp("", "journal")
	must.Succeed(b, err)
	defer os.RemoveAll(dir)
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	j, err := raftlog.Open(raftlog.Options{Dir: dir, Log: log, Decode: api.Decode})
	must.Succeed(b, err)
	defer j.Close()
	terms := make(chan journal.Leadership, 8)
	j.Leadership(func(l journal.Leadership) { terms <- l })
	var term journal.Leadership
	for !term.Leader {
		term = <-terms
	}
	system := supervise.NewSystem(log)
	defer system.Shutdown()
	actors := []supervise.Node{supervise.Leaf("registry", "orders all writes", registry.New(registry.Config{
		Journal: j, Epoch: term.Epoch, Seal: func(_ api.Key, value []byte) []byte { return value },
		PodCIDR: netip.MustParsePrefix("10.244.0.0/16"), Services: api.ServiceRange{Prefix: netip.MustParsePrefix("10.96.0.0/16")}, Kernel: mailbox.Real(),
	}))}
	if withHistory {
		past, err := history.Open(history.Options{Dir: filepath.Join(dir, "history"), Hub: j.Hub, Limits: history.Limits{Age: time.Hour, Bytes: 1 << 30}, Log: log})
		must.Succeed(b, err)
		defer past.Close()
		actors = append(actors, supervise.Leaf("history", "what changed", taker.New(taker.Config{Kernel: mailbox.Real(), Hub: j.Hub(), Store: past})))
	}
	tree, err := supervise.Start(system, supervise.Group("control", supervise.RestForOne, supervise.Budget{Restarts: 1, Within: time.Minute}, actors...), supervise.Options{Log: log})
	must.Succeed(b, err)
	defer tree.Stop()
	target := system.NewLocalPID("control/registry")
	create := func(o api.Object) error {
		o, err := strategy.Prepare(o)
		if err != nil {
			return err
		}
		answer, err := system.Root.RequestFuture(target, &command.Commit{
			ID: string(uuid.NewUUID()), Author: command.Author{Actor: "bench"}, Changes: []command.Change{{Op: command.Create, Key: api.KeyOf(o), Object: o}},
		}, 10*time.Second).Result()
		if err != nil {
			return err
		}
		done := answer.(*command.Committed)
		if done.Err != nil {
			return done.Err
		}
		return done.Results[0].Err
	}
	lab.Eventually(b, waitTimeout, "the registry takes writes", func() error {
		return create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceDefault}})
	})
	before, from := ownCPU(b), time.Now()
	perSecond = rate(b, func(caller, n int) error {
		return create(&corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: fmt.Sprintf("c%d-%d", caller, n)},
			Data:       map[string]string{"key": "value"},
		})
	})
	written := perSecond * time.Since(from).Seconds()
	return perSecond, time.Duration(float64(ownCPU(b)-before) / written).Round(100 * time.Nanosecond), handled(tree) / written
}

// ownCPU returns the CPU time of this process.
func ownCPU(b *bench) time.Duration {
	var u unix.Rusage
	must.Succeed(b, unix.Getrusage(unix.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// clientRates measures writes through client-go: as root, and as a user who is authorized by RBAC.
func clientRates(b *bench) (root, user []float64) {
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b)})
	h.Troupe("create", "rolebinding", "bench", "--clusterrole=edit", "--user=bench")
	config := h.Config()
	config.ContentType = "application/vnd.kubernetes.protobuf"
	once := func(name string, as rest.ImpersonationConfig) float64 {
		config := rest.CopyConfig(config)
		config.Impersonate = as
		client, err := kubernetes.NewForConfig(config)
		must.Succeed(b, err)
		return rate(b, func(caller, n int) error {
			_, err := client.CoreV1().ConfigMaps("default").Create(context.Background(), &corev1.ConfigMap{
				ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("%s-%d-%d", name, caller, n)},
				Data:       map[string]string{"key": "value"},
			}, metav1.CreateOptions{})
			return err
		})
	}
	defer b.profile(h, "writes", "profile?seconds=9")()
	for run := range 3 {
		root = append(root, once(fmt.Sprintf("r%d", run), rest.ImpersonationConfig{}))
		user = append(user, once(fmt.Sprintf("u%d", run), rest.ImpersonationConfig{UserName: "bench"}))
	}
	return root, user
}
