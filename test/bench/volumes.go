package main

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/test/lab"
)

// Its pod keeps changing one of the files.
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
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1536Mi}}}}]
`

const (
	volumeFiles    = 64
	volumeFileSize = 16 << 20
)

// volumes measures how fast 1 GiB gets onto the disk of another machine, beside rsync
// to its own daemon there, which neither encrypts nor compresses.
func volumes(b *bench) {
	c := lab.StartCluster(b, 1, 1)
	h, other := c.Hosts[0], c.Hosts[1]
	h.LoadImages("busybox")
	other.LoadImages("busybox")
	h.Troupe("cordon", other.Name)
	h.TroupeIn(stateful, "apply", "-f", "-")
	h.Troupe("rollout", "status", "statefulset", "db")
	h.Troupe("uncordon", other.Name)
	h.Troupe("volume", "repository", "default", other.Name+":"+filepath.Join(other.Dir, "backups"))
	dir, noise, source := h.Troupe("get", "pv", "-o", "jsonpath={..local.path}"), make([]byte, volumeFileSize/2), rand.NewChaCha8([32]byte{})
	for i := range volumeFiles { // text that packs to half, and of which nothing comes twice
		_, _ = source.Read(noise)
		b.must(os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), hex.AppendEncode(nil, noise), 0o600))
	}
	raw := rsync(b, h, other, dir)
	rate := func(took time.Duration) string {
		return fmt.Sprintf("%.0f MB/s", volumeFiles*volumeFileSize/1e6/took.Seconds())
	}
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
		from := time.Now()
		said := h.Troupe(append([]string{"volume"}, step.args...)...)
		took := time.Since(from)
		b.add(figure{what: "1 GiB: " + step.what, ours: rate(took), beside: "rsync " + rate(raw), ratio: fmt.Sprintf("%.2f", raw.Seconds()/took.Seconds())})
		if m := regexp.MustCompile(`(paused|stop) \w+ (\S+)`).FindStringSubmatch(said); m != nil {
			b.add(figure{what: "  its pod: " + m[1], ours: m[2]})
		}
	}
}

// rsync is the best of three.
func rsync(b *bench, from, to *lab.Host, dir string) time.Duration {
	config, into, url := filepath.Join(to.Dir, "rsyncd.conf"), filepath.Join(to.Dir, "rsync"), "rsync://"+to.Addr.String()+"/to/"
	b.must(os.WriteFile(config, []byte("[to]\nuid = 0\ngid = 0\nread only = no\npath = "+to.Dir+"\n"), 0o600))
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	daemon := to.Command(ctx, "rsync", "--daemon", "--no-detach", "--dparam=reverselookup=no", "--config", config)
	b.must(daemon.Start())
	defer func() { cancel(); _ = daemon.Wait() }()
	lab.Eventually(b, patience, "rsync listens", func() error { return from.Command(ctx, "rsync", url).Run() })
	best := patience
	for range 3 {
		unix.Sync()
		began := time.Now()
		from.Exec("rsync", "--archive", dir+"/", url+"rsync/")
		to.Exec("sync", "--file-system", into)
		best = min(best, time.Since(began))
		b.must(os.RemoveAll(into))
	}
	return best
}
