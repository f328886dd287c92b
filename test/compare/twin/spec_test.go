//go:build integration && long

package twin

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/fstest"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/must"
)

// Each case runs on a Troupe node and on a real Kubernetes node, and the observed values must be equal. For an accepted
// difference, observeListed takes the value that Troupe must have, and the reason; see doc.go. $IMAGE is busybox, and
// loadImage(TAG, EDIT, LAYERS...) loads a variant of it.

func TestImageEnvironmentAndEntrypoint(t *testing.T) {
	compare(t, func(s *side) {
		image := s.loadImage("env", func(c *v1.Config) {
			c.Env = append(c.Env, "HOSTNAME=0.0.0.0", "UNSET")
			c.Entrypoint, c.Cmd = []string{""}, []string{"sh", "-c", "echo $HOSTNAME ${UNSET-unset} $(hostname)"}
		})
		s.createPod("app", fmt.Sprintf(`{restartPolicy: Never, containers: [
			{name: image, image: %[1]q}, {name: own, image: %[1]q, env: [{name: HOSTNAME, value: own}]}]}`, image))
		s.awaitPhase("app", corev1.PodSucceeded)
		s.observe("the image's HOSTNAME", s.logs("app", "image"))
		s.observe("the container's HOSTNAME", s.logs("app", "own"))
	})
}

func TestGroupsOfTheImagesUser(t *testing.T) {
	compare(t, func(s *side) {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		must.Succeed(s, w.AddFS(fstest.MapFS{
			"etc/passwd": {Mode: 0o644, Data: []byte("app:x:1000:1001::/home/app:/bin/sh\n")},
			"etc/group":  {Mode: 0o644, Data: []byte("app:x:1001:\nstaff:x:50:\nextra:x:2002:app\n")},
		}))
		must.Succeed(s, w.Close())
		accounts, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive.Bytes())), nil })
		must.Succeed(s, err)
		identity := func(group string) string {
			image := s.loadImage(group, func(c *v1.Config) { c.User = "app:" + group }, accounts)
			s.createPod(group, fmt.Sprintf(`{restartPolicy: Never, securityContext: {fsGroup: 3000},
				containers: [{name: c, image: %q, command: [sh, -c, "echo $(id -u):$(id -G) $HOME"]}]}`, image))
			s.awaitPhase(group, corev1.PodSucceeded)
			return s.logs(group, "c")
		}
		s.observe("the account's group", identity("app"))
		s.observe("an unknown group", identity("missing"))
		// The groups are staff, the account's own, extra and the fsGroup.
		s.observeListed("another group", identity("staff"), "1000:50 1001 2002 3000 /home/app", "USER sets the GID, as in Docker")
	})
}

func TestCapabilityNames(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `{restartPolicy: Never, containers: [
			{name: unknown, image: $IMAGE, command: [grep, CapEff, /proc/self/status],
				securityContext: {capabilities: {add: [FLY], drop: [SYS_MKNOD, net_raw]}}},
			{name: prefix, image: $IMAGE, command: [grep, CapEff, /proc/self/status],
				securityContext: {capabilities: {add: [CAP_CHOWN], drop: [ALL]}}}]}`)
		s.awaitPhase("app", corev1.PodSucceeded)
		s.observe("unknown names", s.logs("app", "unknown"))
		// CAP_CHOWN is bit 0 of the mask.
		s.observeListed("the prefix CAP_", s.logs("app", "prefix"), "CapEff:\t0000000000000001", "the prefix is accepted, as in Docker")
	})
}

func TestDefaultMountsAndCgroups(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `{
			initContainers: [{name: sidecar, restartPolicy: Always, image: $IMAGE, command: [sleep, "3600"],
				terminationMessagePath: message, securityContext: {readOnlyRootFilesystem: true}}],
			containers: [{name: privileged, image: $IMAGE, command: [sleep, "3600"], securityContext: {privileged: true}}]}`)
		pod := s.awaitReady("app")
		for _, name := range []string{"sidecar", "privileged"} {
			s.observe(name+": mounts", s.exec("app", name, `awk '$2 !~ "^/sys(/fs/cgroup/.*)?$" {print $2, substr($4, 1, 2)}' /proc/mounts | sort | xargs`))
			s.observe(name+": size of /dev/shm and umask", s.exec("app", name, `echo $(stat -fc %b /dev/shm) $(umask)`))
		}
		const sysMode = `awk '$2 == "/sys" {print substr($4, 1, 2)}' /proc/mounts`
		s.observe("sidecar: /sys", s.exec("app", "sidecar", sysMode))
		s.observeListed("privileged: /sys", s.exec("app", "privileged", sysMode), "rw", "containerd 1.6's pause container makes it read-only")
		s.observe("devices", s.exec("app", "sidecar", "ls /dev | xargs"))
		// With cgroup v2, only a privileged container sees the whole path.
		_, id, _ := strings.Cut(containerStatus(pod, "privileged").ContainerID, "://")
		s.observe("the cgroup has the IDs", strings.Contains(s.exec("app", "privileged", "cat /proc/self/cgroup"), fmt.Sprintf("/pod%s/%s", pod.UID, id)))
	})
}

func TestHostnameAndResolverFiles(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `{hostname: web, subdomain: shop, setHostnameAsFQDN: true, hostAliases: [{ip: 192.0.2.7, hostnames: [a, b]}],
			dnsPolicy: None, dnsConfig: {nameservers: [127.0.0.1], searches: [example.test], options: [{name: ndots, value: "2"}]},
			initContainers: [{name: edit, image: $IMAGE, command: [sh, -c, "echo '# edited' | tee -a /etc/hosts /etc/resolv.conf"]}],
			containers: [{name: c, image: $IMAGE, command: [sleep, "3600"]}]}`)
		ip := s.awaitReady("app").Status.PodIP
		s.observe("hostname", s.exec("app", "c", "echo $HOSTNAME $(hostname) $(cat /etc/hostname)"))
		s.observe("resolv.conf", s.exec("app", "c", "cat /etc/resolv.conf"))
		hosts, edited := strings.CutSuffix(s.exec("app", "c", "cat /etc/hosts"), "\n# edited")
		s.observe("hosts", strings.ReplaceAll(hosts, ip, "POD-IP"))
		s.observeListed("an edit of hosts lasts", edited, true, "kubelet discards it at each container start")
	})
}

func TestHostnameWithHostNetwork(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `{hostNetwork: true, restartPolicy: Never, containers: [{name: c, image: $IMAGE, command: [sh, -c, echo $HOSTNAME]}]}`)
		node := s.awaitPhase("app", corev1.PodSucceeded).Spec.NodeName
		s.observeListed("HOSTNAME is the node's name", s.logs("app", "c") == node, true, "unlike the host's name, it never changes")
	})
}

func TestSysctlsOfAnInterface(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `{restartPolicy: Never,
			securityContext: {sysctls: [{name: net.ipv4.conf.eth0.arp_notify, value: "1"}, {name: net/ipv4/tcp_fin_timeout, value: "17"}]},
			containers: [{name: c, image: $IMAGE, workingDir: /proc/sys/net/ipv4, command: [cat, conf/eth0/arp_notify, tcp_fin_timeout]}]}`)
		s.awaitPhase("app", corev1.PodSucceeded)
		s.observe("values", s.logs("app", "c"))
	})
}
