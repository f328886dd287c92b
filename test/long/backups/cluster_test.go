//go:build integration && long

package backups

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/deploy"
	"github.com/troupe-sh/troupe/internal/maintenance"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

var (
	currentRelease  = repo.Path("bin")
	previousRelease = repo.Path("bin/previous")
)

const (
	volumePath = "default/data"
	day        = 24 * time.Hour
	// kept is the default of seven backups, and two more because each is late: the agents start at 02:00.
	kept    = 9
	timeout = 4 * time.Minute
)

var (
	repositories = []string{volumePath, persistent.StatePath}

	began = time.Now()
	// Date 0 is in the future, because containerd would discard the leases of an agent whose clock is behind.
	dateZero = began.UTC().Truncate(day).Add(2 * day)
)

func offsetOf(date int) time.Duration {
	return dateZero.AddDate(0, 0, date).Add(2 * time.Hour).Sub(began)
}

func dateOf(t time.Time) int { return int(t.Sub(dateZero) / day) }

// cluster runs an app whose volume has daily backups.
type cluster struct {
	t      *testing.T
	store  *store
	nodes  []*lab.Host
	client *kubernetes.Clientset
	today  int
	// dumpKiB is the size of a file that is replaced every day.
	dumpKiB int
	written map[int]contents // by the date of their backup
}

// contents is what the app has stored.
type contents struct {
	checksums string // of the volume's files
	diary     string // in a Secret
}

func newCluster(t *testing.T, s *store, release string, nodes int) *cluster {
	c := &cluster{t: t, store: s, dumpKiB: 256, written: map[int]contents{}}
	s.clock.SetOffset(offsetOf(0))
	lab.Form(t, 1, nodes-1, func(i int) *lab.Host {
		c.nodes = append(c.nodes, c.newHost(t, release))
		return c.nodes[i]
	})
	for _, h := range c.nodes {
		h.LoadImages("busybox")
	}
	c.client = c.nodes[0].Client()
	c.troupe("apply", "-f", "testdata/app.yaml")
	c.troupe("create", "secret", "generic", "diary")
	e2e.WaitReady(t, c.nodes[0], "app", 1)
	c.write(0)
	c.addRepository(c.nodes[0])
	if _, secret := c.objects(); persistent.RepositoryStatusOf(secret).Attached.IsZero() {
		c.awaitStateBackup()
	}
	return c
}

func (c *cluster) newHost(t *testing.T, release string) *lab.Host {
	h := lab.NewHost(t, lab.Options{
		Switch: c.store.network, Programs: lab.ShiftablePrograms(t, release, deploy.Programs()...), Settings: lab.SlowElections,
		Env: []string{"AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret", "AWS_REGION=lab"},
	})
	h.Options.Flags = []string{"--advertise", h.Addr.String()}
	h.SetClockOffset(offsetOf(c.today))
	return h
}

func (c *cluster) addRepository(h *lab.Host, flags ...string) {
	key := filepath.Join(c.t.TempDir(), "key")
	must.Succeed(c.t, os.WriteFile(key, []byte("key"), 0o600))
	h.Troupe(append([]string{"volume", "repository", "default", c.store.location, "--key-file", key}, flags...)...)
}

func (c *cluster) troupe(args ...string) string {
	c.t.Helper()
	return strings.TrimSpace(c.nodes[0].Troupe(args...))
}

func (c *cluster) eventually(what string, check func() error) {
	c.t.Helper()
	lab.Eventually(c.t, timeout, fmt.Sprintf("day %d: %s", c.today, what), check)
}

// use replaces the programs, which takes effect on the next day.
func (c *cluster) use(release string) {
	for _, h := range c.nodes {
		programs := lab.ShiftablePrograms(c.t, release, deploy.Programs()...)
		for _, name := range deploy.Programs() {
			must.Succeed(c.t, os.Rename(filepath.Join(programs, name), filepath.Join(h.Options.Programs, name)))
		}
	}
}

// changeFiles gives the volume files that never change, change in place, are replaced, are deleted after ten days,
// and get a content again that the repository has deleted meanwhile.
const changeFiles = `set -e
random() { dd if=/dev/urandom bs=1k status=none "$@"; }
[ -f static ] || { random of=static count=1024; random of=table count=256; mkdir logs; }
random of=table count=4 seek=$(($1 % 250)) conv=notrunc
random of=dump count=$2
random of=logs/$(($1 % 10)) count=16
seq $(($1 % 20)) 5000 >recurring
`

// otherFilesKiB is the size of those files without the dump.
const otherFilesKiB = 1024 + 256 + 10*16 + 23

const sumFiles = `find . -type f | LC_ALL=C sort | xargs sha256sum`

// write changes the data before the backups of a date.
func (c *cluster) write(date int) {
	var w contents
	c.eventually("the app writes", func() error {
		out, stderr, code := c.nodes[0].TryTroupe("", "exec", "deployment/app", "--", "sh", "-c", changeFiles+sumFiles, "sh", fmt.Sprint(date), fmt.Sprint(c.dumpKiB))
		if w.checksums = out; code != 0 {
			return errors.New(stderr)
		}
		return nil
	})
	w.diary = rand.Text()
	patch := must.Get(json.Marshal(map[string]any{"stringData": map[string]string{"entry": w.diary}}))(c.t)
	must.Get(c.client.CoreV1().Secrets("default").Patch(c.t.Context(), "diary", types.MergePatchType, patch, metav1.PatchOptions{}))(c.t)
	c.written[date] = w
}

// wake changes the data, and restarts the agents of clusters with the same store on a date.
func wake(date int, clusters ...*cluster) {
	var hosts []*lab.Host
	for _, c := range clusters {
		c.write(date)
		c.today = date
		hosts = append(hosts, c.nodes...)
	}
	restartAt(clusters[0].t, offsetOf(date), clusters[0].store, hosts)
}

// restartAt sets the clocks while the agents are stopped, because they would postpone the maintenance after a step.
func restartAt(t *testing.T, offset time.Duration, s *store, hosts []*lab.Host) {
	var ups []func() error
	for _, h := range hosts {
		ups = append(ups, h.EndForRestart())
		h.SetClockOffset(offset)
	}
	s.clock.SetOffset(offset)
	var starting errgroup.Group
	for _, up := range ups {
		starting.Go(up)
	}
	must.Succeed(t, starting.Wait())
}

// pass lets days pass on which the backups and the maintenance succeed.
func (c *cluster) pass(days int) {
	c.t.Helper()
	for range days {
		wake(c.today+1, c)
		c.expect(maintenance.Succeeded)
	}
}

// expect waits for today's backups, and for the maintenance of both repositories to have a result.
func (c *cluster) expect(want maintenance.Result) {
	c.t.Helper()
	c.awaitBackups()
	records := c.awaitMaintenance()
	for _, path := range repositories {
		if records[path].Result != want {
			c.t.Fatalf("day %d: the maintenance is %+v, want the result %s", c.today, records[path], want)
		}
	}
}

// objects returns the app's PersistentVolume and the repository's Secret.
func (c *cluster) objects() (*corev1.PersistentVolume, *corev1.Secret) {
	core, ctx := c.client.CoreV1(), c.t.Context()
	claim := must.Get(core.PersistentVolumeClaims("default").Get(ctx, "data", metav1.GetOptions{}))(c.t)
	return must.Get(core.PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{}))(c.t),
		must.Get(core.Secrets("kube-system").Get(ctx, persistent.RepositoryPrefix+"default", metav1.GetOptions{}))(c.t)
}

func (c *cluster) volumeStatus() persistent.Status {
	pv, _ := c.objects()
	return must.Get(persistent.StatusOf(pv))(c.t)
}

func (c *cluster) checkToday(what string, t time.Time) error {
	if dateOf(t) != c.today {
		return fmt.Errorf("the last %s is from %s", what, t)
	}
	return nil
}

func (c *cluster) awaitBackups() {
	c.t.Helper()
	c.eventually("the volume is backed up", func() error {
		s := c.volumeStatus()
		return c.checkToday(fmt.Sprintf("backup (error %q)", s.BackupError), s.BackedUp)
	})
	c.awaitStateBackup()
}

func (c *cluster) awaitStateBackup() {
	c.t.Helper()
	c.eventually("the state is backed up", func() error {
		_, secret := c.objects()
		s := persistent.RepositoryStatusOf(secret)
		return c.checkToday(fmt.Sprintf("backup (error %q)", s.StateError), s.StateBackedUp)
	})
}

// awaitMaintenance returns today's records by path.
func (c *cluster) awaitMaintenance() map[string]maintenance.Record {
	c.t.Helper()
	records := map[string]maintenance.Record{}
	c.eventually("the maintenance has had its turn", func() (err error) {
		pv, secret := c.objects()
		for _, r := range append(maintenance.RecordsOf(pv), maintenance.RecordsOf(secret)...) {
			records[r.Path] = r
		}
		for _, path := range repositories {
			err = errors.Join(err, c.checkToday("attempt for "+path, records[path].Attempted))
		}
		return err
	})
	return records
}
