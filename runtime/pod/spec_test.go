package pod

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/container"
)

// newPod (status_test.go) takes a restart policy and container names, and returns the pod default/web with the UID u1.

func resourceList(pairs ...string) corev1.ResourceList {
	l := corev1.ResourceList{}
	for i := 0; i < len(pairs); i += 2 {
		l[corev1.ResourceName(pairs[i])] = resource.MustParse(pairs[i+1])
	}
	return l
}

// containerd allows at most 76 characters and no repeated separators, which valid container names could violate.
func TestContainerIDs(t *testing.T) {
	valid := regexp.MustCompile(`^[A-Za-z0-9]+(?:[._-][A-Za-z0-9]+)*$`) // containerd's rule for IDs
	seen := map[string]bool{}
	const uid types.UID = "0f0e0d0c-0b0a-4908-8706-050403020100"
	for _, name := range []string{"c", "a--b", "a-b", strings.Repeat("x", 63), strings.Repeat("x", 62) + "y"} {
		for _, attempt := range []uint32{0, 1, 4294967295} {
			id := ContainerID(uid, name, attempt)
			if len(id) > 76 || !valid.MatchString(id) || seen[id] || UIDOf(id) != uid {
				t.Errorf("container %s, attempt %d: invalid or duplicate ID %s", name, attempt, id)
			}
			seen[id] = true
		}
	}
	if UIDOf(string(uid)) != uid {
		t.Error("a sandbox's ID is its pod's UID")
	}
}

// The values follow kubelet's formulas, for a pod with two equal containers on a node (Machine) with 10 GiB. One CPU is
// 1024 shares, between 2 and 262144, and a quota of 100,000, at least 1000. OOMScoreAdj is 1000 for BestEffort and -997
// for Guaranteed. For Burstable, it is 1000 minus the requested thousandths of the node's memory, and at most 999.
func TestResources(t *testing.T) {
	m := Machine{Memory: 10 << 30, PIDs: 4096}
	for _, c := range []struct {
		name             string
		requests, limits corev1.ResourceList
		pod, container   container.Resources
	}{
		{
			"none", nil, nil,
			container.Resources{CPUShares: 2, PIDs: 4096},
			container.Resources{CPUShares: 2, OOMScoreAdj: 1000},
		},
		{
			"guaranteed", resourceList("cpu", "500m", "memory", "1Gi"), resourceList("cpu", "500m", "memory", "1Gi"),
			container.Resources{CPUShares: 1024, CPUQuota: 100_000, CPUPeriod: 100_000, Memory: 2 << 30, PIDs: 4096},
			container.Resources{CPUShares: 512, CPUQuota: 50_000, CPUPeriod: 100_000, Memory: 1 << 30, OOMScoreAdj: -997},
		},
		{
			"requests alone", resourceList("cpu", "250m", "memory", "1Gi"), nil,
			container.Resources{CPUShares: 512, PIDs: 4096},
			container.Resources{CPUShares: 256, OOMScoreAdj: 900},
		},
		{
			"a limit is the request too", nil, resourceList("cpu", "2"),
			container.Resources{CPUShares: 4096, CPUQuota: 400_000, CPUPeriod: 100_000, PIDs: 4096},
			container.Resources{CPUShares: 2048, CPUQuota: 200_000, CPUPeriod: 100_000, OOMScoreAdj: 999},
		},
		{
			"the minimum shares and quota", resourceList("cpu", "1m"), resourceList("cpu", "1m", "hugepages-2Mi", "4Mi"),
			container.Resources{CPUShares: 2, CPUQuota: 1000, CPUPeriod: 100_000, PIDs: 4096},
			container.Resources{CPUShares: 2, CPUQuota: 1000, CPUPeriod: 100_000, OOMScoreAdj: 999, HugePages: map[string]int64{"2MB": 4 << 20}},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newPod("", "a", "b")
			for i := range p.Spec.Containers {
				r := corev1.ResourceRequirements{Requests: c.requests.DeepCopy(), Limits: c.limits.DeepCopy()}
				if r.Requests == nil && r.Limits != nil {
					r.Requests = r.Limits // as the defaults do
				}
				p.Spec.Containers[i].Resources = r
			}
			if d := cmp.Diff(c.pod, Limits(p, m)); d != "" {
				t.Errorf("pod: %s", d)
			}
			if d := cmp.Diff(c.container, ContainerResources(p, &p.Spec.Containers[0], m)); d != "" {
				t.Errorf("container: %s", d)
			}
		})
	}
	t.Run("one container without a limit leaves the pod without", func(t *testing.T) {
		p := newPod("", "a", "b")
		p.Spec.Containers[0].Resources.Limits = resourceList("cpu", "1", "memory", "1Gi")
		if r := Limits(p, m); r.CPUQuota != 0 || r.Memory != 0 {
			t.Errorf("got %+v, want no CPU or memory limit", r)
		}
	})
	t.Run("cpu", func(t *testing.T) {
		for milli, want := range map[int64]uint64{0: 2, 1: 2, 1000: 1024, 10_000_000: 262144} {
			if got := cpuShares(milli); got != want {
				t.Errorf("%dm: %d shares, want %d", milli, got, want)
			}
		}
	})
}

// The hostname is cut to 63 characters, and then loses its trailing hyphen. The node has no cluster DNS address, so
// dnsConfig is merged into the host's settings.
func TestSandboxSpec(t *testing.T) {
	yes := true
	two := "2"
	own := container.DNS{Servers: []string{"192.0.2.53"}, Searches: []string{"example"}, Options: []string{"ndots:1", "edns0"}}
	m := Machine{PIDs: 4096, Name: "n1", DNS: func() container.DNS { return own }, ClusterDomain: "cluster.local"}
	p := newPod("", "a")
	p.Name = strings.Repeat("n", 62) + "-long"
	p.Spec.ShareProcessNamespace = &yes
	p.Spec.HostAliases = []corev1.HostAlias{{IP: "192.0.2.9", Hostnames: []string{"x", "y"}}}
	p.Spec.SecurityContext = &corev1.PodSecurityContext{Sysctls: []corev1.Sysctl{{Name: "net.core.somaxconn", Value: "9"}}}
	p.Spec.DNSConfig = &corev1.PodDNSConfig{Nameservers: []string{"192.0.2.53", "192.0.2.54"}, Searches: []string{"more"}, Options: []corev1.PodDNSConfigOption{{Name: "ndots", Value: &two}, {Name: "rotate"}}}
	p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80}, {ContainerPort: 53, HostPort: 5353, Protocol: corev1.ProtocolUDP, HostIP: "192.0.2.1"}}
	got, err := SandboxSpec(p, m)
	if err != nil {
		t.Fatal(err)
	}
	want := container.SandboxSpec{
		ID: "u1", Pod: container.Pod{Namespace: "default", Name: p.Name, UID: "u1"}, Hostname: strings.Repeat("n", 62), SharePID: true,
		DNS:     container.DNS{Servers: []string{"192.0.2.53", "192.0.2.54"}, Searches: []string{"example", "more"}, Options: []string{"edns0", "ndots:2", "rotate"}},
		Hosts:   []container.Host{{Addr: netip.MustParseAddr("192.0.2.9"), Names: []string{"x", "y"}}},
		Sysctls: map[string]string{"net.core.somaxconn": "9"}, QOS: "BestEffort", Resources: container.Resources{CPUShares: 2, PIDs: 4096},
		HostPorts: []container.HostPort{{Protocol: "UDP", HostIP: netip.MustParseAddr("192.0.2.1"), HostPort: 5353, ContainerPort: 53}},
	}
	if d := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Addr{})); d != "" {
		t.Error(d)
	}
	if own.Options[0] != "ndots:1" {
		t.Error("SandboxSpec modified the node's DNS configuration")
	}
	p.Spec.Subdomain, p.Spec.SetHostnameAsFQDN = "db", &yes
	if _, err = SandboxSpec(p, m); err == nil || !strings.Contains(err.Error(), "the Linux limit is 64") {
		t.Errorf("a long FQDN: got %v, want an error that names the limit", err)
	}
	p.Spec.Hostname = "db-0"
	if got, err = SandboxSpec(p, m); err != nil || got.Hostname != "db-0.db.default.svc.cluster.local" || got.Domain != "db.default.svc.cluster.local" {
		t.Errorf("with setHostnameAsFQDN: %+v, %v; want the FQDN as the hostname", got, err)
	}
	p.Spec.SetHostnameAsFQDN, m.ClusterDomain = nil, "c.test"
	if got, err = SandboxSpec(p, m); err != nil || got.Hostname != "db-0" || got.Domain != "db.default.svc.c.test" {
		t.Errorf("in a subdomain: %+v, %v", got, err)
	}
	p.Spec.DNSPolicy, p.Spec.HostNetwork = corev1.DNSNone, true
	if got, err = SandboxSpec(p, m); err != nil || got.Hostname != "" || len(got.HostPorts) > 0 || len(got.DNS.Servers) != 2 || len(got.DNS.Searches) != 1 {
		t.Errorf("with hostNetwork and dnsPolicy None: %+v, %v; want no hostname or host ports, and only dnsConfig", got, err)
	}
}

// own is the host's resolv.conf, and host is the same without trailing dots. The limits and warnings (omitted) are
// kubelet's.
func TestDNS(t *testing.T) {
	empty := ""
	own := container.DNS{Servers: []string{"192.0.2.53"}, Searches: []string{"example.", ".", "c.test"}, Options: []string{"timeout:1"}}
	host := container.DNS{Servers: []string{"192.0.2.53"}, Searches: []string{"example", "c.test"}, Options: []string{"timeout:1"}}
	cluster := container.DNS{
		Servers: []string{"10.96.0.10"}, Searches: []string{"default.svc.c.test", "svc.c.test", "c.test", "example"}, Options: []string{"ndots:5"},
	}
	long := strings.Repeat("a", 254)
	var many []string
	for i := range 40 {
		many = append(many, fmt.Sprintf("s%d", i))
	}
	var wide []string
	for i := range 10 {
		wide = append(wide, fmt.Sprintf("%d%s", i, strings.Repeat("a", 249)))
	}
	for name, c := range map[string]struct {
		policy  corev1.DNSPolicy
		host    bool
		config  *corev1.PodDNSConfig
		want    container.DNS
		omitted string
	}{
		"no policy means ClusterFirst":  {want: cluster},
		"ClusterFirst":                  {policy: corev1.DNSClusterFirst, want: cluster},
		"ClusterFirst with hostNetwork": {policy: corev1.DNSClusterFirst, host: true, want: host},
		"ClusterFirstWithHostNet":       {policy: corev1.DNSClusterFirstWithHostNet, host: true, want: cluster},
		"Default":                       {policy: corev1.DNSDefault, want: host},
		"None": {
			policy: corev1.DNSNone, config: &corev1.PodDNSConfig{Nameservers: []string{"192.0.2.1"}, Options: []corev1.PodDNSConfigOption{{Name: "edns0"}}},
			want: container.DNS{Servers: []string{"192.0.2.1"}, Options: []string{"edns0"}},
		},
		"dnsConfig is merged after the cluster's settings": {
			config: &corev1.PodDNSConfig{
				Nameservers: []string{"192.0.2.1", "10.96.0.10"}, Searches: []string{"more", "example"},
				Options: []corev1.PodDNSConfigOption{{Name: "ndots", Value: new("2")}, {Name: "edns0", Value: &empty}},
			},
			want: container.DNS{
				Servers: []string{"10.96.0.10", "192.0.2.1"}, Searches: append(slices.Clone(cluster.Searches), "more"), Options: []string{"ndots:2", "edns0"},
			},
		},
		"three servers at most": {
			policy: corev1.DNSNone, config: &corev1.PodDNSConfig{Nameservers: []string{"192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"}},
			want:    container.DNS{Servers: []string{"192.0.2.1", "192.0.2.2", "192.0.2.3"}},
			omitted: "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: 192.0.2.1 192.0.2.2 192.0.2.3",
		},
		"thirty-two searches at most": {
			policy: corev1.DNSNone, config: &corev1.PodDNSConfig{Searches: many}, want: container.DNS{Searches: many[:32]},
			omitted: "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: " + strings.Join(many[:32], " "),
		},
		"no search that is too long for a name": {
			policy: corev1.DNSNone, config: &corev1.PodDNSConfig{Searches: []string{"a", long, "b"}}, want: container.DNS{Searches: []string{"a", "b"}},
			omitted: "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: a b",
		},
		"2,048 characters of searches at most": {
			policy: corev1.DNSNone, config: &corev1.PodDNSConfig{Searches: wide}, want: container.DNS{Searches: wide[:8]},
			omitted: "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: " + strings.Join(wide[:8], " "),
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := Machine{Name: "n1", DNS: func() container.DNS { return own }, ClusterDomain: "c.test", ClusterDNS: netip.MustParseAddr("10.96.0.10")}
			p := newPod("", "a")
			p.Spec.DNSPolicy, p.Spec.HostNetwork, p.Spec.DNSConfig = c.policy, c.host, c.config
			got, omitted := DNS(p, m)
			if d := cmp.Diff(c.want, got, cmpopts.EquateEmpty()); d != "" {
				t.Error(d)
			}
			if strings.Join(omitted, "\n") != c.omitted {
				t.Errorf("unexpected warnings %q", omitted)
			}
			if s, err := SandboxSpec(p, m); err != nil || !cmp.Equal(s.DNS, got) {
				t.Errorf("the sandbox has %+v, %v", s.DNS, err)
			}
		})
	}
}

// own is the container's securityContext, and image is the image's USER. Unlike in kubelet, seccomp defaults to
// RuntimeDefault.
func TestSecurity(t *testing.T) {
	yes, no, root, user := true, false, int64(0), int64(1000)
	unmasked := corev1.UnmaskedProcMount
	for _, c := range []struct {
		name  string
		pod   *corev1.PodSecurityContext
		own   *corev1.SecurityContext
		image string
		want  container.Security
		err   string
	}{
		{name: "defaults", want: container.Security{Seccomp: "RuntimeDefault", MaskedPaths: true}},
		{
			name: "the container overrides the pod",
			pod:  &corev1.PodSecurityContext{RunAsUser: &root, RunAsGroup: &root, FSGroup: &user, SupplementalGroups: []int64{7}, SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeUnconfined}},
			own:  &corev1.SecurityContext{RunAsUser: &user, AllowPrivilegeEscalation: &no, ReadOnlyRootFilesystem: &yes, Capabilities: &corev1.Capabilities{Add: []corev1.Capability{"NET_ADMIN"}, Drop: []corev1.Capability{"CAP_ALL"}}},
			want: container.Security{User: "1000", RunAsGroup: &root, Groups: []int64{1000, 7}, AddCaps: []string{"NET_ADMIN"}, DropCaps: []string{"ALL"}, ReadOnlyRoot: true, NoNewPrivs: true, Seccomp: "Unconfined", MaskedPaths: true},
		},
		{name: "privileged", own: &corev1.SecurityContext{Privileged: &yes, ProcMount: &unmasked}, want: container.Security{Privileged: true, Seccomp: "Unconfined"}},
		{
			name: "a Localhost profile", own: &corev1.SecurityContext{SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeLocalhost, LocalhostProfile: new("p.json")}},
			want: container.Security{Seccomp: "localhost/p.json", MaskedPaths: true},
		},
		{name: "runAsNonRoot with a non-root image", pod: &corev1.PodSecurityContext{RunAsNonRoot: &yes}, image: "1000:0", want: container.Security{RunAsNonRoot: true, Seccomp: "RuntimeDefault", MaskedPaths: true}},
		{name: "runAsNonRoot with a root image", pod: &corev1.PodSecurityContext{RunAsNonRoot: &yes}, err: `container has runAsNonRoot and image will run as root (pod: "web_default(u1)", container: a)`},
		{name: "runAsNonRoot with a user name", pod: &corev1.PodSecurityContext{RunAsNonRoot: &yes}, image: "www", err: `container has runAsNonRoot and image has non-numeric user (www), cannot verify user is non-root (pod: "web_default(u1)", container: a)`},
		{name: "runAsNonRoot with runAsUser 0", pod: &corev1.PodSecurityContext{RunAsNonRoot: &yes}, own: &corev1.SecurityContext{RunAsUser: &root}, err: `container's runAsUser breaks non-root policy (pod: "web_default(u1)", container: a)`},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newPod("", "a")
			p.Spec.SecurityContext, p.Spec.Containers[0].SecurityContext = c.pod, c.own
			spec, err := ContainerSpec(p, &p.Spec.Containers[0], Setting{Image: container.Image{User: c.image}}, 0)
			if fmt.Sprint(err) != c.err && (err != nil || c.err != "") {
				t.Fatalf("error %v, want %q", err, c.err)
			}
			if d := cmp.Diff(c.want, spec.Security); d != "" {
				t.Error(d)
			}
		})
	}
}

// A changed hash restarts the container.
func TestHashChangesWithImageButNotEnvironment(t *testing.T) {
	a := corev1.Container{Name: "c", Image: "app:1"}
	b := a
	b.Env = []corev1.EnvVar{{Name: "X", Value: "1"}}
	c := a
	c.Image = "app:2"
	if Hash(&a) != Hash(&b) || Hash(&a) == Hash(&c) {
		t.Errorf("hashes %s %s %s, want only the third to differ", Hash(&a), Hash(&b), Hash(&c))
	}
}

func TestSignalNamesRoundTrip(t *testing.T) {
	for s := syscall.Signal(1); s <= 64; s++ {
		if s == 32 || s == 33 { // the C library's own
			continue
		}
		name := SignalName(s)
		c := &corev1.Container{Lifecycle: &corev1.Lifecycle{StopSignal: &name}}
		if got := stopSignal(c); got != s {
			t.Errorf("signal %d is %s, which is %d", s, name, got)
		}
	}
	for s, want := range map[syscall.Signal]corev1.Signal{0: corev1.SIGTERM, syscall.SIGUSR1: corev1.SIGUSR1, 34: corev1.SIGRTMIN, 49: corev1.SIGRTMINPLUS15, 50: corev1.SIGRTMAXMINUS14, 63: corev1.SIGRTMAXMINUS1, 64: corev1.SIGRTMAX} {
		if got := SignalName(s); got != want {
			t.Errorf("signal %d is %s, want %s", s, got, want)
		}
	}
	for _, c := range []corev1.Container{{}, {Lifecycle: &corev1.Lifecycle{}}} {
		if got := stopSignal(&c); got != 0 {
			t.Errorf("without stopSignal: got %d, want 0", got)
		}
	}
}
