//go:build integration && long

package years

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/transport"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/test/e2e"
)

// maxBackups is the configured retention, plus the two backups that are kept after a clock jump.
const maxBackups = 2 + 2

// checks must pass after each step.
var checks = []struct {
	name string
	run  func(*cluster)
}{
	{"sites", checkSites},
	{"tokens", checkTokens},
	{"cronjob", checkCronJob},
	{"join", checkJoin},
	{"restore", checkRestore},
	{"problems", checkNoProblems},
}

// check runs each check as a subtest, so that one failure does not hide the others.
func (c *cluster) check(t *testing.T) {
	for _, check := range checks {
		t.Run(check.name, func(t *testing.T) {
			part := *c
			part.t = t
			check.run(&part)
		})
	}
}

func checkSites(c *cluster) {
	c.eventually("every node serves "+site, func() error { return c.visit(site, c.internet.pebble.Root) })
	c.eventually("every node serves "+intranet, func() error { return c.visit(intranet, c.localCA) })
}

func (c *cluster) visit(host, bundle string) error {
	for _, h := range c.nodes {
		client := c.internet.httpsClient(bundle, netip.AddrPortFrom(h.Addr, 443))
		body, err := e2e.GetWith(client, "https://"+host)
		if err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		}
		if !strings.Contains(body, "host: web-") {
			return fmt.Errorf("%s responds with %q", h.Name, body)
		}
	}
	return nil
}

func checkTokens(c *cluster) {
	c.eventually("the user's credential works", c.useCredential)
	const account = "/var/run/secrets/kubernetes.io/serviceaccount/"
	var bundle string
	for _, app := range []string{"deployment/web", "deployment/diary"} {
		c.eventually("the token of "+app+" works", func() error {
			token, err := c.try("exec", app, "--", "cat", account+"token")
			if err != nil {
				return err
			}
			if bundle, err = c.try("exec", app, "--", "cat", account+"ca.crt"); err != nil {
				return err
			}
			return c.useToken(token, bundle)
		})
	}
	must.Succeed(c.t, c.useToken(c.longLivedToken, bundle))
	must.Succeed(c.t, c.useToken(c.troupe("create", "token", "ci"), bundle))
}

// useToken sends each server a request that needs authentication, and verifies the server as a pod does.
func (c *cluster) useToken(token, bundle string) error {
	for _, h := range c.servers() {
		client := c.internet.httpsClient(bundle, netip.AddrPortFrom(h.Addr, 7420))
		client.Transport = transport.NewBearerAuthRoundTripper(token, client.Transport)
		if _, err := e2e.GetWith(client, "https://kubernetes.default.svc/api"); err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		}
	}
	return nil
}

func checkCronJob(c *cluster) {
	c.eventually("the CronJob has run today", func() error { return c.cronJobRanOn(c.today) })
}

func (c *cluster) cronJobRanOn(date days) error {
	jobs, err := c.nodes[0].Client().BatchV1().Jobs(metav1.NamespaceDefault).List(e2e.RequestContext(c.t), metav1.ListOptions{})
	if err != nil {
		return err
	}
	var others []string
	for _, job := range jobs.Items {
		if c.isOn(date, job.CreationTimestamp.Time) && job.Status.Succeeded > 0 {
			return nil
		}
		others = append(others, fmt.Sprintf("%s: %d succeeded", job.CreationTimestamp, job.Status.Succeeded))
	}
	return fmt.Errorf("the Jobs are %q", others)
}

func checkJoin(c *cluster) {
	must.Succeed(c.t, c.join(c.spare, "node"))
	c.spare.For(c.t).Troupe(append([]string{"leave", "--purge"}, c.spare.DirFlags()...)...)
	c.logf("a new node has joined and left")
}

// checkRestore deletes the diary, and restores it from today's scheduled backup.
func checkRestore(c *cluster) {
	c.eventually("the volume is backed up", func() error {
		backups, err := c.sdk.VolumeBackups(e2e.RequestContext(c.t), metav1.NamespaceDefault, "diary", "")
		if err == nil {
			_, err = c.todaysBackup(backups.Items)
		}
		return err
	})
	c.troupe("exec", "deployment/diary", "--", "rm", "/data/diary")
	c.troupe("volume", "restore", "diary")
	c.eventually("the volume is restored", func() error {
		content, err := c.try("exec", "deployment/diary", "--", "cat", "/data/diary")
		if err == nil && !slices.Equal(strings.Fields(content), c.diary) {
			c.t.Fatalf("the diary is %q, want %q", content, c.diary)
		}
		return err
	})
	c.awaitStateBackup()
}

// awaitStateBackup returns the ID of today's scheduled backup of the cluster state.
func (c *cluster) awaitStateBackup() (id string) {
	c.eventually("the state is backed up", func() error {
		backups, err := c.sdk.StateBackups(e2e.RequestContext(c.t), "default")
		if err == nil {
			id, err = c.todaysBackup(backups)
		}
		return err
	})
	return id
}

// todaysBackup returns the ID of a backup from today. It fails if old backups accumulate.
func (c *cluster) todaysBackup(backups []*messages.Backup) (string, error) {
	if len(backups) > maxBackups {
		return "", fmt.Errorf("there are %d backups, want at most %d", len(backups), maxBackups)
	}
	var others []time.Time
	for _, b := range backups {
		if c.isOn(c.today, b.GetMoment().AsTime()) {
			return b.GetId(), nil
		}
		others = append(others, b.GetMoment().AsTime())
	}
	return "", fmt.Errorf("the backups are from %v", others)
}

// checkNoProblems also covers the worker's disk, which becomes a problem before it is full.
func checkNoProblems(c *cluster) {
	c.eventually("the cluster reports no problem", func() error {
		_, err := c.try("why", "-A", "--exit-code")
		return err
	})
}
