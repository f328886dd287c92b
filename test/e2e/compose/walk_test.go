//go:build integration && long

package compose

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

const exampleBucket = "s3:https://s3.example.com/bucket/troupe"

// walk applies the commands and files of the manual to a stack.
type walk struct {
	*stack
	bucket, keyFile string
}

// The stack takes each step of docs/start/compose-cluster.md, and then moves to a new cluster.
func TestAStackGrowsToThreeNodesAndSurvivesTheirLoss(t *testing.T) {
	t.Parallel()
	w := &walk{stack: startStack(t), keyFile: filepath.Join(t.TempDir(), "key.txt")}
	w.bucket = e2e.StartBucketOn(t, w.cluster.Host("s3"))
	for _, step := range []func(){w.grow, w.moveAndReboot, w.tryBackup, w.restoreLostNode, w.failOver, w.replaceNode, w.moveCluster} {
		step()
		w.runEverydayCommands()
	}
}

// section returns the blocks of commands and the YAML files below a heading of the guide.
func (w *walk) section(heading string) (commands, files []string) {
	w.t.Log("## " + heading)
	_, text, found := strings.Cut(string(must.Get(os.ReadFile(repo.Path("docs/start/compose-cluster.md")))(w.t)), "\n## "+heading+"\n")
	if !found {
		w.t.Fatalf("the guide has no section %q", heading)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	for _, step := range e2e.Steps(text) {
		commands = append(commands, step.Commands)
	}
	for _, block := range strings.Split(text, "```yaml\n")[1:] {
		file, _, _ := strings.Cut(block, "```")
		files = append(files, file)
	}
	return commands, files
}

// run executes a block of commands after replacing the guide's examples, and returns the last output.
func (w *walk) run(commands string, replacements ...string) (out string) {
	w.t.Helper()
	for line := range strings.Lines(strings.NewReplacer(replacements...).Replace(commands)) {
		if args := strings.Fields(line)[1:]; args[0] == "compose" {
			h := *w.Host
			h.Namespace = "" // the project selects it
			p := *w.project
			p.Host = &h
			out = p.compose(args[1:]...)
		} else {
			out = e2e.RunWithS3Keys(w.t, w.Host, args...)
		}
	}
	return strings.TrimSpace(out)
}

func (w *walk) join(name, token string) {
	h := w.cluster.Host(name)
	h.Namespace = w.Namespace
	h.Options.Flags = append(h.Options.Flags, "--join", token)
	h.Up()
	w.running = append(w.running, h)
}

// volume is a row of "troupe volume ls".
type volume struct {
	Claim, Status, Node string
	Copied              time.Time
}

func (w *walk) volumes() []volume {
	var list struct{ Items []volume }
	must.Succeed(w.t, json.Unmarshal([]byte(w.Troupe("volume", "ls", "-o", "json")), &list))
	return slices.DeleteFunc(list.Items, func(v volume) bool { return strings.HasPrefix(v.Status, "Deleted") || v.Status == "Orphaned" })
}

func (w *walk) databaseHost() *lab.Host {
	node := w.Troupe("get", "pod", strings.TrimSpace(w.podOf("db")), "-o", "jsonpath={.spec.nodeName}")
	return w.running[slices.IndexFunc(w.running, func(h *lab.Host) bool { return h.Name == node })]
}

// unplug cuts a host's power, and continues on another one once that has noticed.
func (w *walk) unplug(h *lab.Host) {
	w.running = slices.DeleteFunc(w.running, func(other *lab.Host) bool { return other == h })
	w.Host = w.running[0]
	h.Unplug()
	e2e.WaitOutput(w.t, w.Host, "NotReady", "get", "node", h.Name)
}

func (w *walk) powerOn(h *lab.Host) {
	h.Up()
	w.running = append(w.running, h)
}

// backUpAndOrder returns the orders in a new backup, and places another.
func (w *walk) backUpAndOrder() (saved []string) {
	w.run("troupe backup --all-volumes")
	saved = slices.Clone(w.orders)
	w.placeOrder()
	return saved
}

func (w *walk) grow() {
	commands, files := w.section("Add HTTPS and backups")
	must.Succeed(w.t, os.WriteFile(w.keyFile, []byte("the key\n"), 0o600))
	w.write("compose.override.yaml", files[0])
	w.run(commands[0], exampleBucket, w.bucket+" --key-file "+w.keyFile)
	w.mentions(w.Troupe("get", "pvc", "db", "-o", "yaml"), "@daily")
	e2e.WaitOutput(w.t, w.Host, "Ready", "https", "status")
	w.write("ca.crt", w.Troupe("https", "ca"))
	commands, _ = w.section("Add two servers")
	w.join("m2", w.run(commands[0]))
	w.join("m3", w.run(commands[0]))
}

func (w *walk) moveAndReboot() {
	commands, _ := w.section("Move the database")
	w.run(commands[0])
	w.expect("the database's node", w.databaseHost().Name, "m2")
	w.placeOrder()

	commands, _ = w.section("Reboot a node")
	w.run(commands[0])
	rebooted := w.cluster.Hosts[0]
	w.unplug(rebooted)
	w.placeOrder()
	w.powerOn(rebooted)
	w.run(commands[1])
}

func (w *walk) tryBackup() {
	saved := w.backUpAndOrder()
	commands, files := w.section("Try a backup beside the live data")
	w.write("check.yaml", files[0])
	w.write("unsafe.yaml", "services: {proxy: {ports: !reset []}}")
	w.mentions(w.fails("-n", "check", "-p", "check", "-f", "compose.yaml", "-f", "unsafe.yaml", "up"), `container name "shop-app"`)
	w.run(commands[0])
	w.placeOrder()
	w.expect("the copy", w.run("troupe compose -p check exec -T app /srv/cgi-bin/orders"), "Content-Type: text/plain "+w.ledger(saved))
	w.run(commands[1])
}

func (w *walk) restoreLostNode() {
	// The uploads go with the database, so that both return to the same backup.
	lost := w.databaseHost()
	if !slices.Contains(w.volumes(), volume{Claim: "uploads", Status: "Bound", Node: lost.Name}) {
		w.Troupe("volume", "move", "uploads", "--to", lost.Name)
	}
	saved := w.backUpAndOrder()
	commands, _ := w.section("Restore the volumes of a lost node")
	w.unplug(lost)
	w.mentions(w.compose("ps", "db"), "Unknown")
	w.run(commands[0], "m2", lost.Name)
	for _, v := range w.volumes() {
		if v.Node == lost.Name {
			w.run(commands[1], "db", v.Claim, "m3", w.Name)
		}
	}
	w.orders = saved
	w.placeOrder()
	w.run(commands[2], "m2", lost.Name)
	w.powerOn(lost)
}

func (w *walk) failOver() {
	commands, files := w.section("Fail over automatically")
	_, services, _ := strings.Cut(w.read("compose.override.yaml"), "\n")
	w.write("compose.override.yaml", strings.NewReplacer("1m", "10s", "2m", "5s").Replace(files[0])+services)
	w.run(commands[0])
	e2e.WaitOutput(w.t, w.Host, "FailoverActive", "get", "events", "--field-selector", "involvedObject.name=db")
	w.placeOrder()
	ordered := time.Now()
	lab.Eventually(w.t, e2e.Timeout, "the standby copies have the last order", func() error {
		if all := w.volumes(); slices.ContainsFunc(all, func(v volume) bool { return v.Copied.Before(ordered) }) {
			return fmt.Errorf("the volumes are %v", all)
		}
		return nil
	})
	w.unplug(w.databaseHost())
}

func (w *walk) replaceNode() {
	commands, _ := w.section("Replace a lost node")
	for _, name := range []string{"m1", "m2", "m3"} {
		if !slices.ContainsFunc(w.running, func(h *lab.Host) bool { return h.Name == name }) {
			w.join(name, w.run(commands[0], "m3", name))
		}
	}
	w.run(commands[1])
}

// moveCluster follows docs/operate/move-cluster.md to a server and a worker.
func (w *walk) moveCluster() {
	w.t.Log("## Move the cluster")
	server, worker := w.cluster.Host("new1"), w.cluster.Host("new2")
	hosts := map[string][]*lab.Host{
		"# On an old server": {w.Host}, "# On each old node": w.running, "# On the new server": {server}, "# On another new node": {worker},
	}
	placeholders := []string{"OLD-NAME", lab.MembersOf(w.t, w.Host).Cluster, exampleBucket, w.bucket, "key.txt", w.keyFile}
	for _, step := range e2e.Steps(string(must.Get(os.ReadFile(repo.Path("docs/operate/move-cluster.md")))(w.t))) {
		where, commands, _ := strings.Cut(step.Commands, "\n")
		if hosts[where] == nil {
			w.t.Fatalf("the page does not say where to run:\n%s", step.Commands)
		}
		for line := range strings.Lines(commands) {
			args := strings.Fields(strings.NewReplacer(placeholders...).Replace(line))[1:]
			for _, h := range hosts[where] {
				if out := e2e.RunWithS3Keys(w.t, h, args...); args[0] == "token" {
					placeholders = append(placeholders, "TOKEN", strings.TrimSpace(out))
				}
			}
		}
	}
	server.Namespace = w.Namespace
	w.Host, w.running = server, []*lab.Host{server}
}
