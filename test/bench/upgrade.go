package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// upgrade times "troupe upgrade" with its defaults on three servers and a worker that run pods, beside
// the same upgrade by hand, which neither watches the new agents nor can roll back.
func upgrade(b *bench) {
	const rounds, limit = 3, time.Minute
	// A node keeps its previous release. With three in rotation, every step has to upload and unpack one.
	releases := [...]string{buildRelease(b, "1.0.0"), buildRelease(b, "1.1.0"), buildRelease(b, "1.2.0")}
	c := lab.NewClusterWithoutConsul(b)
	for i, role := range []string{"", "server", "server", "node"} {
		h := c.Host(fmt.Sprintf("m%d", i+1))
		h.Options.Restart = true
		h.Install(releases[0])
		if role != "" {
			c.Invite(h, role)
		}
		h.Up()
		h.LoadImages("troupe-test")
		c.Hosts = append(c.Hosts, h)
	}
	first := c.Hosts[0]
	_, err := first.Client().AppsV1().Deployments("default").Create(context.Background(), deployment("web", 12, serving()), metav1.CreateOptions{})
	must.Succeed(b, err)
	first.Troupe("rollout", "status", "deployment", "web", "--timeout=2m")
	var ours, byHand []time.Duration
	for round := range rounds {
		from := time.Now()
		first.Troupe("upgrade", releases[(2*round+1)%len(releases)], "--snapshot-dir", first.Dir)
		ours, from = append(ours, time.Since(from)), time.Now()
		for _, h := range c.Hosts {
			h.Install(releases[(2*round+2)%len(releases)])
			h.End()
			lab.Promptly(b, limit, h.Name+" is ready", func() error {
				if _, stderr, code := h.TryTroupe("", "get", "--raw", "/readyz"); code != 0 {
					return errors.New(stderr)
				}
				return nil
			})
		}
		byHand = append(byHand, time.Since(from))
	}
	median := percentile(ours, 50)
	b.add(figure{
		what: "troupe upgrade of four nodes", ours: formatMedian(ours), baseline: "install.sh and a restart on each " + formatMedian(byHand),
		ratio: fmt.Sprintf("%.2f", float64(median)/float64(percentile(byHand, 50))), limit: "≤ " + limit.String(), missed: median > limit,
	})
}

// buildRelease packs the programs in bin as a release.
func buildRelease(b *bench, version string) string {
	root, err := lab.Root()
	must.Succeed(b, err)
	dir, err := os.MkdirTemp("", "release")
	must.Succeed(b, err)
	b.Cleanup(func() { os.RemoveAll(dir) })
	c := exec.Command(filepath.Join(root, "deploy", "release"), dir)
	c.Env = append(os.Environ(), "FROM="+filepath.Join(root, "bin"), "FORMATS=archive installer", "VERSION="+version)
	if out, err := c.CombinedOutput(); err != nil {
		b.Fatalf("deploy/release: %v: %s", err, out)
	}
	return dir
}
