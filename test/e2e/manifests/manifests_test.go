//go:build integration

package manifests_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

const welcome = "Welcome to nginx!"

// Each manifest in test/lab/manifests is applied, checked against the table ours, and deleted. The table's texts, ports and
// counts are those that the manifest of that name specifies.
func TestManifestsRun(t *testing.T) {
	t.Parallel()
	// The node has an address and a private containerd. With a shared containerd, a hostNetwork pod would
	// run in the test's network namespace.
	h := e2e.StartWith(t, lab.Options{Switch: lab.NewSwitch(t)}, "busybox", "nginx", "redis", "troupe-test", "etcd")
	h.Troupe("label", "node", h.Name, "stage=main")
	apply(t, h, "Ours", repo.Path("test/lab/manifests"), ours, nil)
}

// ours maps the accepted manifests of test/lab/manifests (see test/results/manifests.md) to the expected
// states of their pods.
var ours = map[string][]outcome{
	"configuration.yaml": {
		{pod: "usher", exec: map[string]string{
			"printenv SEATS":            "240",
			"printenv SOLD_OUT":         "no",
			"printenv motto":            "The show goes on",
			"printenv HOURS":            "18-23",
			"printenv COMBINATION":      "17-4-42",
			"printenv ARCHIVE_password": `p:a$$ "word"`,
			"printenv MEMORY":           "32",
			"printenv BADGE":            "usher of default, the-balcony, shift 2; $(SEATS) stays",
		}},
		{pod: "caretaker", exec: map[string]string{
			"cat /etc/house/motto":                "The show goes on",
			"base64 /etc/house/bell":              "B0RpbmcH",
			"cat /etc/motd":                       "No phones.\nNo umbrellas.",
			"cat /etc/safe/left/drawer":           "17-4-42",
			"stat -L -c %a /etc/safe/left/drawer": "400",
			"cat /etc/everything/motto":           "The show goes on",
			"cat /etc/everything/username":        "clerk",
			"cat /etc/everything/labels":          `works-at="the-cellar"`,
			"cat /etc/about-me/name":              "caretaker",
		}},
	},
	"form-exported.yaml": {{port: 80, page: welcome}},
	"form-flow.yaml":     {{port: 8080, page: `green, "with" buttons`}},
	"form-list.json":     {{exec: map[string]string{"printenv SOUP": "purée 🥕"}}},
	"form-windows.yaml":  {{exec: map[string]string{"printenv LETTER": "Dear troupe,\nyou were wonderful."}}},
	"form-yaml.yaml":     {{log: "1 enters", exec: map[string]string{"printenv WHO": "1"}}},
	"lifecycle.yaml": {
		{pod: "curtain", port: 80, page: "The curtain is up"},
		{pod: "gong", port: 8080, page: "host: gong"},
	},
	"names.yaml": {
		{pod: "hero", exec: map[string]string{"troupe-test resolve mirror": "127.0.0.9", "hostname -f": "hero.cast.default.svc.cluster.local"}},
		{pod: "villain", exec: map[string]string{"grep -v ^# /etc/resolv.conf": "search backstage.example.com\nnameserver 127.0.0.9\noptions ndots:1"}},
		{pod: "critic", port: 18477, page: "Hm."},
	},
	"placement.yaml": {
		{pod: "spotlight", port: 80, page: welcome},
		{pod: "piano", port: 80, page: welcome},
		{pod: "elephant", becomes: unschedulable},
	},
	"pods.yaml": {
		{pod: "poster", port: 80, page: welcome},
		{pod: "prompter", log: "2, louder please"},
		{pod: "applause", becomes: succeeded, log: "/tmp\nclap clap"},
		{pod: "rehearsal", becomes: succeeded, log: "from the top"},
		{pod: "programme", port: 80, page: "The Lost Umbrella", exec: map[string]string{"grep -c : /usr/share/nginx/html/now.txt": "1"}},
	},
	"probes.yaml": {
		{pod: "footlights", port: 8080, page: "lit"},
		{pod: "telephone", log: "Ready to accept connections"},
		{pod: "ledger", log: "serving"},
		{pod: "candle", becomes: restarted},
		{pod: "understudy", becomes: unready},
	},
	"replicas.yaml": {
		{pod: "chorus", n: 2, port: 8080, page: "la la"},
		{pod: "soloist", port: 8080, page: "aria"},
		{pod: "extras", n: 3, port: 8080, page: "rhubarb"},
		{pod: "orchestra", n: 2, port: 8080, page: "A-minor"},
	},
	"resources.yaml": {
		// The pod allocates 40 MiB.
		{pod: "anvil", becomes: ofClass(corev1.PodQOSGuaranteed), log: "took 41943040 bytes"},
		{pod: "lathe", becomes: ofClass(corev1.PodQOSBurstable)},
		{pod: "broom", becomes: ofClass(corev1.PodQOSBestEffort)},
	},
	"season-1.yaml": {{n: 3, port: 80, page: welcome}},
	"season-2.json": {{n: 2, port: 80, page: welcome}},
	"security.yaml": {
		{pod: "guest", exec: map[string]string{
			"id -u":              "4711",
			"id -G":              "4712 4713 4714",
			"stat -c %g /pocket": "4713",
			"grep -c ^overlay./.overlay.ro /proc/mounts": "1",
			"grep CapBnd /proc/1/status":                 "CapBnd:\t0000000000000000",
		}},
		// The mask is the default set of capabilities, plus NET_ADMIN and SYS_TIME.
		{pod: "rigger", exec: map[string]string{"grep CapBnd /proc/1/status": "CapBnd:\t00000000aa0435fb"}},
		{pod: "director", exec: map[string]string{"grep -c ^root: /machine/passwd": "1"}},
	},
	"services.yaml": {
		{pod: "tickets", n: 2, port: 8080, page: "Two for the balcony"},
		{pod: "visitor", becomes: succeeded, log: "served four times"},
	},
	"warned.yaml": {{port: 80, page: welcome}},
}

// outcome is the expected state of a manifest's pods.
type outcome struct {
	pod     string                  // name prefix
	n       int                     // number of pods; 0 means one
	becomes func(*corev1.Pod) error // nil: allRunning
	log     string                  // expected in the first pod's log
	port    int                     // at which that pod serves HTTP
	page    string
	exec    map[string]string // expected output, by command
}

// apply runs, in turn, each manifest in dir that is not listed as refused under heading in
// test/results/manifests.md. needs has the commands that create a manifest's prerequisites.
func apply(t *testing.T, h *lab.Host, heading, dir string, outcomes map[string][]outcome, needs map[string][]string) {
	page, err := os.ReadFile(repo.Path("test/results/manifests.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	table, _, _ = strings.Cut(table, "\n## ")
	accepted := regexp.MustCompile("(?m)^\\| \\[?`(.+?)`.* \\| (?:accepted|warned) \\|").FindAllStringSubmatch(table, -1)
	if len(accepted) != len(outcomes) {
		t.Errorf("%d manifests are accepted, but %d have expected outcomes", len(accepted), len(outcomes))
	}
	before := namespaces(t, h)
	for _, m := range accepted {
		name := m[1]
		want, known := outcomes[name]
		if !known {
			t.Errorf("%s is accepted, but has no expected outcome", name)
			continue
		}
		dirty := false
		t.Run(name, func(t *testing.T) {
			dirty = true
			h := h.For(t)
			for _, command := range needs[name] {
				h.Troupe(strings.Fields(command)...)
			}
			file := filepath.Join(dir, name)
			h.Troupe("apply", "-f", file)
			h.Troupe("get", "-f", file)
			is := awaitOutcomes(t, h, want)
			for i, o := range want {
				o.check(t, h, is[i])
			}
			h.Troupe("delete", "-f", file, "--grace-period=1", "--ignore-not-found")
			h.Troupe("delete", "configmaps,secrets", "--all")
			for n := range namespaces(t, h) {
				if !before[n] {
					h.Troupe("delete", "namespace", n)
				}
			}
			awaitOutcomes(t, h, nil)
			dirty = false
		})
		if dirty {
			return // leftover objects would fail the next manifests too
		}
	}
}

func namespaces(t *testing.T, h *lab.Host) map[string]bool {
	t.Helper()
	l, err := h.Client().CoreV1().Namespaces().List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, n := range l.Items {
		names[n.Name] = true
	}
	return names
}

// awaitOutcomes waits until exactly the wanted pods exist, and returns the first pod of each outcome.
func awaitOutcomes(t *testing.T, h *lab.Host, want []outcome) []*corev1.Pod {
	t.Helper()
	first := make([]*corev1.Pod, len(want))
	lab.Eventually(t, e2e.Timeout, "the pods reach their expected states", func() error {
		l, err := h.Client().CoreV1().Pods("").List(t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		others := len(l.Items)
		for i, o := range want {
			n := 0
			for j := range l.Items {
				p := &l.Items[j]
				if !strings.HasPrefix(p.Name, o.pod) {
					continue
				}
				is := o.becomes
				if is == nil {
					is = allRunning
				}
				if err := is(p); err != nil {
					return err
				}
				if n++; n == 1 {
					first[i] = p
				}
			}
			if n != max(o.n, 1) {
				return fmt.Errorf("%d pods %s, want %d", n, o.pod, max(o.n, 1))
			}
			others -= n
		}
		if others != 0 {
			return fmt.Errorf("%d pods too many", others)
		}
		return nil
	})
	return first
}

// check verifies a pod's log and responses.
func (o outcome) check(t *testing.T, h *lab.Host, p *corev1.Pod) {
	t.Helper()
	if o.log != "" {
		lab.Eventually(t, e2e.Timeout, "the log of "+p.Name+" has "+o.log, func() error {
			if out := h.Troupe("logs", p.Name, "-n", p.Namespace); !strings.Contains(out, o.log) {
				return fmt.Errorf("%s", out)
			}
			return nil
		})
	}
	if o.port != 0 {
		if page := e2e.WaitHTTP(t, h, fmt.Sprintf("http://%s:%d/", p.Status.PodIP, o.port)); !strings.Contains(page, o.page) {
			t.Errorf("page of %s:\n%s", p.Name, page)
		}
	}
	for command, want := range o.exec {
		if out := h.Troupe(append([]string{"exec", p.Name, "-n", p.Namespace, "--"}, strings.Fields(command)...)...); strings.TrimSpace(out) != want {
			t.Errorf("%s: %s prints %q, want %q", p.Name, command, out, want)
		}
	}
}

// allRunning requires a running and ready pod.
func allRunning(p *corev1.Pod) error {
	return errorUnless(p, p.Status.Phase == corev1.PodRunning && e2e.IsReady(p))
}

func succeeded(p *corev1.Pod) error { return errorUnless(p, p.Status.Phase == corev1.PodSucceeded) }

// unready requires a pod that is running but not ready.
func unready(p *corev1.Pod) error {
	s := p.Status.ContainerStatuses
	return errorUnless(p, len(s) > 0 && s[0].State.Running != nil && !e2e.IsReady(p))
}

// restarted requires that the first container has restarted.
func restarted(p *corev1.Pod) error {
	s := p.Status.ContainerStatuses
	return errorUnless(p, len(s) > 0 && s[0].RestartCount > 0)
}

func unschedulable(p *corev1.Pod) error {
	c := p.Status.Conditions
	return errorUnless(p, p.Spec.NodeName == "" && len(c) > 0 && c[0].Reason == corev1.PodReasonUnschedulable)
}

// ofClass requires a running pod of the given QoS class.
func ofClass(class corev1.PodQOSClass) func(*corev1.Pod) error {
	return func(p *corev1.Pod) error {
		if p.Status.QOSClass != class {
			return fmt.Errorf("pod %s: class %s, want %s", p.Name, p.Status.QOSClass, class)
		}
		return allRunning(p)
	}
}

func errorUnless(p *corev1.Pod, ok bool) error {
	if ok {
		return nil
	}
	return fmt.Errorf("pod %s: phase %s, %s", p.Name, p.Status.Phase, e2e.ContainerStates(p))
}
