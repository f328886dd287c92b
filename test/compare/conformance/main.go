// Command conformance runs Kubernetes' end-to-end tests against a test cluster and
// writes the results to a page of the manual. It needs root and the programs that
// "make conformance" builds.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

// options are the flags.
type options struct {
	servers, workers int
	labels           string
	focus, skip      string
	procs            int
	time             time.Duration
	page, head       string
	suite            string // names the directory for Ginkgo's report and log, and the agents' logs
	wireGuard        bool
	flannel          bool
	dualStack        bool
	dra              bool // the run includes tests with a DRA driver
}

func main() {
	o := options{suite: "conformance", head: conformanceHead}
	flag.IntVar(&o.servers, "servers", 1, "number of server nodes")
	flag.IntVar(&o.workers, "others", 0, "number of worker nodes")
	flag.StringVar(&o.labels, "labels", "Conformance", "Ginkgo label filter")
	flag.BoolFunc("quick", "run a selection of short tests from every area", func(string) error {
		o.labels, o.focus = "", `(`+quick+`).*\[Conformance\]|`+quickMore
		o.suite, o.dra = "conformance-quick", true
		return nil
	})
	flag.StringVar(&o.skip, "skip", "", "skip tests whose names match this pattern")
	flag.BoolFunc("more", "run the tests beyond conformance, on three nodes", func(string) error {
		o.labels, o.skip, o.head, o.workers = moreLabels, moreSkip+"|"+omittedPattern(), moreHead, 2
		o.suite, o.dra = "specs", true
		return nil
	})
	flag.BoolFunc("storage", "run the storage tests, with the CSI hostpath driver", func(string) error {
		o.labels, o.focus, o.skip, o.head, o.workers = storageLabels, storageFocus, storageSkip, storageHead, 1
		o.suite = "storage"
		return nil
	})
	flag.BoolFunc("dual-stack", "run the dual-stack tests, on two nodes with IPv6", func(string) error {
		o.labels, o.head, o.workers, o.dualStack = dualStackLabels, dualStackHead, 1, true
		o.suite = "dual-stack"
		return nil
	})
	flag.BoolVar(&o.flannel, "flannel", false, "use Flannel as the pod network")
	flag.BoolVar(&o.wireGuard, "wireguard", false, "connect the nodes with WireGuard")
	flag.IntVar(&o.procs, "procs", 6, "number of tests to run in parallel")
	flag.DurationVar(&o.time, "time", 90*time.Minute, "timeout for the whole run")
	flag.StringVar(&o.page, "page", "", "Markdown file to update; the rows of tests that did not run are kept")
	flag.Parse()
	o.focus = cmp.Or(harness.Focus().String(), o.focus)
	// On an interrupt, report the results so far and remove the nodes.
	ctx, cancel := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer cancel()
	if !lab.Outside(os.Stderr, func(t lab.TB) { run(ctx, t, o) }) {
		os.Exit(1)
	}
}

func run(ctx context.Context, t lab.TB, o options) {
	root, err := lab.Root()
	if err != nil {
		t.Fatalf("%v", err)
	}
	reportDir := harness.NewLogDir(t, o.suite)
	bin := filepath.Join(root, "bin", "conformance")
	official, err := readOfficial(filepath.Join(bin, "conformance.yaml"))
	if err != nil {
		t.Fatalf("%v", err)
	}
	cluster := startCluster(t, o)
	for _, h := range cluster.Hosts {
		h.LoadImages("e2e-busybox", "e2e-nonroot", "e2e-tools", "e2e-agnhost", "e2e-nautilus", "e2e-kitten", "e2e-nginx",
			"e2e-nonewprivs", "e2e-pause", "e2e-sample-apiserver", "e2e-etcd")
		if o.dra {
			h.LoadImages("e2e-dra-proxy", "e2e-device-plugin")
		}
	}
	host := cluster.Hosts[0]
	for _, h := range cluster.Hosts { // some specs need zones
		host.Troupe("label", "node", h.Name, "topology.kubernetes.io/zone="+h.Name)
	}
	host.TroupeIn(noRetentionClass, "replace", "--force", "-f", "-")
	if o.head == storageHead {
		prepareStorage(t, cluster)
	}
	credential := filepath.Join(host.Dir, "kubeconfig")
	host.Troupe("credential", "create", "--user", "conformance", "--group", "system:masters", credential)

	// One spec copies kubectl into a pod. Given our symlink, "kubectl cp" would copy only the link.
	kubectl, err := filepath.EvalSymlinks(filepath.Join(bin, "kubectl"))
	if err != nil {
		t.Fatalf("%v", err)
	}

	// Ginkgo runs serial specs last, one at a time.
	args := []string{
		"--procs=" + strconv.Itoa(o.procs), "--timeout=" + o.time.String(), "--keep-going", "--silence-skips", "--no-color",
		"--json-report=report.json", "--output-dir=" + reportDir, "--label-filter=" + o.labels,
	}
	for flag, value := range map[string]string{"focus": o.focus, "skip": o.skip} {
		if value != "" {
			args = append(args, "--"+flag+"="+value)
		}
	}
	args = append(args, filepath.Join(bin, "e2e.test"), "--", "--kubeconfig="+credential, "--kubectl-path="+kubectl,
		"--provider=skeleton", "--allowed-not-ready-nodes=-1", "--num-nodes="+strconv.Itoa(len(cluster.Hosts)),
		"--kubelet-root-dir="+cluster.Hosts[len(cluster.Hosts)-1].KubeletDir(), "--disable-log-dump", "--dump-logs-on-failure=false")
	log, err := os.Create(filepath.Join(reportDir, "log"))
	if err != nil {
		t.Fatalf("%v", err)
	}
	defer log.Close()
	ctx, cancel := context.WithTimeout(ctx, o.time+5*time.Minute)
	defer cancel()
	c := host.Command(ctx, filepath.Join(bin, "ginkgo"), args...)
	c.Cancel, c.WaitDelay = func() error { return c.Process.Signal(os.Interrupt) }, time.Minute // lets Ginkgo stop its specs
	c.Stdout, c.Stderr = log, log
	c.Env = append(c.Environ(), "TMPDIR="+host.Dir) // specs leave temporary files behind
	ended := c.Run()                                // specs that failed are in the report
	reportAgentErrors(t, cluster.Hosts, reportDir)
	results, all, err := read(filepath.Join(reportDir, "report.json"))
	if err != nil || len(results) == 0 {
		text, _ := os.ReadFile(log.Name())
		t.Fatalf("no specs ran (%v, %v):\n%s", ended, err, text[max(0, len(text)-4000):])
	}
	fmt.Print(summary(results))
	if o.page != "" {
		if err := write(filepath.Join(root, o.page), o.head, results, all); err != nil {
			t.Fatalf("%v", err)
		}
	}
	var ran []string
	for _, r := range results {
		ran = append(ran, r.name)
		if !r.passed && reasonOf(r) == "" {
			t.Errorf("%s\n    %s", r.name, r.message)
		}
	}
	if err := checkComplete(official, all); err != nil {
		t.Errorf("check the imports in test/compare/conformance/suite: %v", err)
	} else if o.labels == "Conformance" && o.focus == "" && o.skip == "" {
		if err := checkComplete(official, ran); err != nil {
			t.Errorf("the run is incomplete: %v", err)
		}
	}
}
