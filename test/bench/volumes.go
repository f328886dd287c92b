package main

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// stateful has a pod that keeps changing one of the files of its volume.
const stateful = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
      - name: c
        image: busybox:1.28
        args: [sh, -c, "trap exit TERM; while sleep 0.02; do dd if=/dev/urandom of=/data/0 bs=8k count=1 seek=$((RANDOM % 2000)) conv=notrunc 2>/dev/null; done"]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}}]
`

// dataset is the content of a volume. Each file is text that compresses to half its size,
// and no part of it repeats.
type dataset struct {
	name        string
	files, size int
}

var (
	largeFiles = dataset{"1 GiB", 64, 16 << 20}
	smallFiles = dataset{"100,000 files of 4 KiB", 100_000, 4 << 10}
)

const filesPerDirectory = 1000

func (d dataset) write(b *bench, root string) {
	noise, source := make([]byte, d.size/2), rand.NewChaCha8([32]byte{})
	for i := range d.files {
		dir := root
		if i >= filesPerDirectory {
			dir = filepath.Join(root, fmt.Sprint("dir", i/filesPerDirectory))
		}
		if i%filesPerDirectory == 0 {
			must.Succeed(b, os.MkdirAll(dir, 0o700))
		}
		_, _ = source.Read(noise)
		must.Succeed(b, os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), hex.AppendEncode(nil, noise), 0o600))
	}
}

// transfer is the cost of copying a dataset. Its CPU time is the sum for both nodes.
type transfer struct{ wall, cpu time.Duration }

func (d dataset) describe(t transfer) string {
	return fmt.Sprintf("%.0f MB/s, %.1fs, CPU %.1fs", float64(d.files*d.size)/1e6/t.wall.Seconds(), t.wall.Seconds(), t.cpu.Seconds())
}

// volumes measures how fast a dataset reaches the disk of another node, beside rsync to
// an rsync daemon there, which neither encrypts nor compresses.
func volumes(d dataset) func(*bench) {
	return func(b *bench) {
		c := lab.StartCluster(b, 1, 1)
		h, other := c.Hosts[0], c.Hosts[1]
		h.LoadImages("busybox")
		other.LoadImages("busybox")
		h.Troupe("cordon", other.Name)
		h.TroupeIn(stateful, "apply", "-f", "-")
		h.Troupe("rollout", "status", "statefulset", "db")
		h.Troupe("uncordon", other.Name)
		h.Troupe("volume", "repository", "default", other.Name+":"+filepath.Join(other.Dir, "backups"))
		dir := h.Troupe("get", "pv", "-o", "jsonpath={..local.path}")
		d.write(b, dir)
		raw, agents := rsync(b, h, other, dir), []int{h.PID(), other.PID()}
		for _, step := range []struct {
			what string
			args []string
		}{
			{"first backup, read back", []string{"backup", "data-db-0"}},
			{"next backup, read back", []string{"backup", "data-db-0"}},
			{"restore", []string{"restore", "twin", "--of", "data-db-0"}},
			{"move, until the pod is ready", []string{"move", "data-db-0", "--to", other.Name}},
		} {
			unix.Sync()
			from, before := time.Now(), cpuWithChildren(b, agents...)
			output := h.Troupe(append([]string{"volume"}, step.args...)...)
			ours := transfer{time.Since(from), cpuWithChildren(b, agents...) - before}
			speed := raw.wall.Seconds() / ours.wall.Seconds()
			b.add(figure{what: d.name + ": " + step.what, ours: d.describe(ours), baseline: "rsync " + d.describe(raw), ratio: fmt.Sprintf("%.2f", speed)})
			if m := regexp.MustCompile(`(paused|stop) \w+ (\S+)`).FindStringSubmatch(output); m != nil {
				b.add(figure{what: "  its pod: " + m[1], ours: m[2]})
			}
		}
	}
}

// rsync returns the fastest of three transfers.
func rsync(b *bench, from, to *lab.Host, dir string) (best transfer) {
	config, into, url := filepath.Join(to.Dir, "rsyncd.conf"), filepath.Join(to.Dir, "rsync"), "rsync://"+to.Addr.String()+"/to/"
	must.Succeed(b, os.WriteFile(config, []byte("[to]\nuid = 0\ngid = 0\nread only = no\npath = "+to.Dir+"\n"), 0o600))
	ctx, cancel := context.WithTimeout(context.Background(), 4*waitTimeout)
	daemon := to.Command(ctx, "rsync", "--daemon", "--no-detach", "--dparam=reverselookup=no", "--config", config)
	must.Succeed(b, daemon.Start())
	defer func() { cancel(); _ = daemon.Wait() }()
	lab.Eventually(b, waitTimeout, "rsync listens", func() error { return from.Command(ctx, "rsync", url).Run() })
	parents := []int{os.Getpid(), daemon.Process.Pid} // of the client and of the receiver
	for i := range 3 {
		unix.Sync()
		began, before := time.Now(), cpuWithChildren(b, parents...)
		from.Exec("rsync", "--archive", dir+"/", url+"rsync/")
		to.Exec("sync", "--file-system", into)
		if t := (transfer{time.Since(began), cpuWithChildren(b, parents...) - before}); i == 0 || t.wall < best.wall {
			best = t
		}
		must.Succeed(b, os.RemoveAll(into))
	}
	return best
}

// cpuWithChildren is the CPU time of processes and of their children that have exited.
func cpuWithChildren(b *bench, pids ...int) (sum time.Duration) {
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		must.Succeed(b, err)
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		for _, field := range fields[11:15] { // utime, stime, cutime and cstime
			ticks, err := strconv.ParseInt(field, 10, 64)
			must.Succeed(b, err)
			sum += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return sum
}
