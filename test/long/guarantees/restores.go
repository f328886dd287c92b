package guarantees

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
)

// backups is the cluster's repository.
type backups struct {
	dir   string
	began time.Time // the newest backups have all writes up to this time
}

func (b backups) repository() string { return filepath.Join(b.dir, "repository") }
func (b backups) keyFile() string    { return filepath.Join(b.dir, "key") }

// addRepository adds the repository, or adds it again. Both start a state snapshot.
func (c *cluster) addRepository() {
	args := []string{"volume", "repository", "default", c.backups.repository()}
	if _, err := os.Stat(c.backups.keyFile()); err == nil {
		c.troupe(append(args, "--key-file", c.backups.keyFile())...)
		return
	}
	words := strings.Fields(c.troupe(args...))
	must.Succeed(c.t, os.WriteFile(c.backups.keyFile(), []byte(words[len(words)-1]+"\n"), 0o600))
}

// backUp checks the first half of guarantee 4: the repository gets the current volumes and state.
// recoverOnNewHosts rebuilds the cluster from what the previous case has left there.
func (c *cluster) backUp() {
	c.backups.began = time.Now()
	c.addRepository()
	for _, claim := range claims {
		if err := c.start(c.nodes[0], "volume", "backup", "-n", claim.namespace, claim.name).wait(); err != nil {
			c.t.Fatalf("guarantee 4: %v", err)
		}
	}
	client := e2e.DialSDK(c.t, c.nodes[0].Host)
	defer client.Close()
	c.eventually("guarantee 4: the repository has a new state snapshot", func() error {
		secret, err := client.BackupRepository(e2e.RequestContext(c.t), "default")
		if err != nil {
			return err
		}
		if status := persistent.RepositoryStatusOf(secret); status.StateBackedUp.Before(c.backups.began) || status.ImagesError != "" {
			return fmt.Errorf("its status is %+v", status)
		}
		return nil
	})
}

func (c *cluster) forgetAPIWritesSince(snapshot time.Time) {
	for _, w := range c.apiWriters {
		w.ForgetSince(snapshot)
	}
}

func restoreSnapshot(s *scenario) {
	file, saved := filepath.Join(s.t.TempDir(), "snapshot"), time.Now()
	pick(s, s.voters()).Troupe("snapshot", "save", file)
	s.troupe("delete", "ingress", "web") // the mistake that the restore must undo
	if s.has(standby) {
		verifyStandby(s.cluster) // so that the snapshot describes an outdated copy
	}
	s.operate(time.Second, func() *command { return s.start(s.leader(), "snapshot", "restore", file) })
	s.forgetAPIWritesSince(saved)
}

// recoverOnNewHosts loses everything but the repository, and runs the manual's commands.
func recoverOnNewHosts(s *scenario) {
	s.discard(s.nodes...)
	for _, claim := range claims {
		s.acceptLoss(claim, s.backups.began)
	}
	if s.has(consul) {
		s.consul.Kill()
		s.consul.Wipe()
		s.consul.Start()
	}
	initial := s.enabled
	if !s.interrupted { // one of the two cases turns the mesh on only after the restore
		initial = without(initial, wireGuard)
	}
	paths := strings.NewReplacer("/srv/backups", s.backups.repository(), "key.txt", s.backups.keyFile())
	for _, line := range e2e.RecoveryProcedure(s.t) {
		if args := strings.Fields(paths.Replace(line)); args[0] == "up" {
			s.startNodes(initial)
		} else {
			s.operate(3*time.Second, func() *command { return s.start(s.leader(), args...) })
		}
	}
	s.forgetAPIWritesSince(s.backups.began)
	if s.has(wireGuard) {
		s.awaitMembers()
		s.troupe("wireguard", "on")
	}
}
