package hangs

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/apps"
	"github.com/troupe-sh/troupe/test/lab/ledger"
)

const (
	requestInterval = time.Second
	writeInterval   = 3 * time.Second
)

// bystanders are the healthy parts of a cluster, which no remedy may harm.
type bystanders struct {
	ordinaryApps  *apps.Set
	serviceClient *client // requests the app "web", which has a pod on each node
	ingressClient *client // with setup.ingress
	apiWriter     *ledger.Writer

	protectedProcesses map[int]string // descriptions, by PID
	taintExpected      bool           // on the victim
}

const spreadOverNodes = `affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [
  {weight: 100, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}}]}}`

func (s *scenario) startBystanders() {
	web := app{name: "web", replicas: len(s.nodes), spec: []string{spreadOverNodes}}
	if s.setup.pinned {
		web.spec = append(web.spec, "tolerations: [{operator: Exists, effect: NoExecute}]")
	}
	s.deploy(web)
	s.protect("web", len(s.nodes))
	s.serviceClient = s.startClient(s.expose("web"), len(s.nodes))
	if s.setup.ingress {
		s.troupe("create", "ingress", "web", "--rule=/*=web:8080")
		s.ingressClient = s.startClient(e2e.URL(s.victim.Addr, 80), len(s.nodes))
	}
	if s.setup.mounter {
		s.victim.LoadImages("csi-driver")
		s.apply(fmt.Sprintf(csiDriver, s.victim.Name, s.victim.KubeletDir()))
		s.createPod(app{name: "mounted", spec: []string{csiVolume}, container: []string{mountData}})
		s.protect("mounted", 1)
	}
	s.apiWriter = ledger.Start(s.t, "the API", writeInterval, func(context.Context) (ledger.Store, error) {
		return ledger.ConfigMaps(s.api.CoreV1().ConfigMaps(s.namespace), "writes"), nil
	})
	s.startOrdinaryApps()
	s.protectProcesses()
}

func (s *scenario) startOrdinaryApps() {
	var addresses []netip.Addr
	for _, node := range s.nodes {
		addresses = append(addresses, node.Addr)
	}
	s.ordinaryApps = apps.Deploy(s.t, s.server, apps.Options{
		Client:  lab.NewHost(s.t, lab.Options{Name: "client", Switch: s.network}),
		Nodes:   func() []netip.Addr { return addresses },
		StartOn: s.victim.Name,
	})
}

// ordinary returns a view of the ordinary apps' namespace.
func (s *scenario) ordinary() *scenario {
	view := &scenario{cluster: s.cluster, t: s.t, namespace: apps.Namespace}
	view.bindHosts()
	return view
}

func (s *scenario) protectProcesses() {
	onVictim := map[daemon]bool{
		agent: true, containerd: true, keeper: true,
		ingressProxy: s.setup.ingress, wireGuardGo: s.setup.wireGuard, mounter: s.setup.mounter,
	}
	s.protectedProcesses = map[int]string{}
	for _, node := range s.nodes {
		for program, required := range onVictim {
			if pid, found := findDaemon(node, program); found {
				s.protectedProcesses[pid] = fmt.Sprintf("%s on %s", program, node.Name)
			} else if required && node == s.victim {
				s.t.Fatalf("%s does not run on %s", program, node.Name)
			}
		}
	}
}

func (s *scenario) checkBystanders(excused []apps.Harm) {
	s.ordinaryApps.Check(s.t, s.server, time.Now(), excused...)
	for pid, description := range s.protectedProcesses {
		if !isAlive(pid) {
			s.t.Errorf("%s (PID %d) was healthy, but has exited", description, pid)
		}
	}
	events, err := s.events("NodeTainted")
	if err != nil {
		s.t.Error(err)
	}
	for _, e := range events {
		expected := s.taintExpected && e.InvolvedObject.Name == s.victim.Name
		if strings.Contains(e.Message, "troupe.sh/") && !expected {
			s.t.Errorf("%s was tainted: %s", e.InvolvedObject.Name, e.Message)
		}
	}
	s.checkProtectedApps()
	s.apiWriter.AwaitProgress(s.t, 1)
	if missing := s.apiWriter.Missing(s.t, time.Now(), s.apiWriter.Dial); len(missing) > 0 {
		s.t.Errorf("the API lost %s", missing)
	}
}

// protect waits for an app's pods, and fails the row if they are later restarted or replaced.
func (s *scenario) protect(name string, pods int) {
	s.t.Helper()
	if s.protectedApps == nil {
		s.protectedApps = map[string]map[string]e2e.Identity{}
	}
	s.protectedApps[name] = e2e.Identities(s.awaitReady(name, pods))
}

func (s *scenario) checkProtectedApps() {
	for name, before := range s.protectedApps {
		e2e.CheckUnchanged(s.t, "the healthy app "+name, before, e2e.Identities(s.awaitReady(name, len(before))))
	}
}

// startProbedApp starts a protected pod with exec probes on the victim, and a client of its Service.
func (s *scenario) startProbedApp() *client {
	const probe = `{exec: {command: ["true"]}, timeoutSeconds: 5}`
	s.createPod(app{name: "probed", container: []string{"livenessProbe: " + probe, "readinessProbe: " + probe}})
	s.protect("probed", 1)
	return s.startClient(s.expose("probed"), 1)
}

// client requests a URL from the server until its test ends. A failed request fails that test.
type client struct {
	url          string
	backends     int
	outage       atomic.Bool
	outagesEnded atomic.Int32
}

func (s *scenario) startClient(url string, backends int) *client {
	const maxReports = 3
	s.awaitBackends(url, backends)
	c := &client{url: url, backends: backends}
	var requesting sync.WaitGroup
	s.t.Cleanup(requesting.Wait)
	requesting.Go(func() {
		for reports := 0; s.t.Context().Err() == nil; time.Sleep(requestInterval) {
			endedBefore := c.outagesEnded.Load()
			_, err := e2e.Get(s.server, url)
			excused := c.outage.Load() || c.outagesEnded.Load() != endedBefore
			if err != nil && !excused && reports < maxReports {
				reports++
				s.t.Errorf("%s a request to a healthy app failed: %v", time.Now().Format(time.TimeOnly), err)
			}
		}
	})
	return c
}

// expectOutage excuses failed requests until endOutage is called.
func (c *client) expectOutage() { c.outage.Store(true) }

func (c *client) endOutage() {
	c.outagesEnded.Add(1)
	c.outage.Store(false)
}

// duringOutage runs steps during which the clients' requests may fail, and waits until they succeed again.
func (s *scenario) duringOutage(steps func(), clients ...*client) {
	s.t.Helper()
	for _, c := range clients {
		c.expectOutage()
	}
	steps()
	for _, c := range clients {
		s.awaitBackends(c.url, c.backends)
		c.endOutage()
	}
}

// awaitFailedRequest shows that the server sends requests for the healthy app to a pod that it cannot reach.
func (s *scenario) awaitFailedRequest() {
	s.t.Helper()
	s.eventually("a request to the app web fails", func() error {
		if node, err := e2e.Get(s.server, s.serviceClient.url); err == nil {
			return fmt.Errorf("the pod on %s responded", strings.TrimSpace(node))
		}
		return nil
	})
}
