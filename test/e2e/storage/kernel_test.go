//go:build integration && kernel

package storage_test

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestOnDebiansKernel runs in the virtual machine of test/long/kernel, which serves NFS and iSCSI itself.
func TestOnDebiansKernel(t *testing.T) {
	h := e2e.NewHost(t, lab.Options{})
	h.Exec("sh", "-ec", `ip link add eth0 type veth peer name lab netns 1; ip addr add 192.0.2.2/24 dev eth0; ip link set eth0 up
		nsenter --net=/proc/1/ns/net sh -ec 'ip addr add 192.0.2.1/24 dev lab; ip link set lab up'`)
	h.Up()
	h.LoadImages("busybox")
	// podWithVolume mounts a volume at /data. waitPodOutput takes the expected text, a pod and a script
	// (claims_test.go). staticVolume is a PersistentVolume on the node m2 with its PVC (drivers_test.go).
	s := volumeHost{h, t}
	for name, source := range map[string]string{
		"nfs":   "nfs: {server: 192.0.2.1, path: /srv/shared}",
		"iscsi": `iscsi: {targetPortal: "127.0.0.1:3260", iqn: "iqn.2026-01.test.troupe:one", lun: 1, fsType: ext4}`,
	} {
		s.subtest(name+", inline and through a PVC", func(s volumeHost) {
			s.apply(podWithVolume(name, source))
			s.waitPodOutput("kept", name, "echo kept | tee /data/file")
			s.Troupe("delete", "pod", name)
			s.apply(strings.Replace(staticVolume(name, "Filesystem", source), "m2", h.Name, 1), podWithVolume(name, pvcSource(name)))
			s.waitPodOutput("kept", name, "cat /data/file")
			s.Troupe("delete", "pod", name)
		})
	}
	lab.Eventually(t, e2e.Timeout, "the node logs out of iSCSI", func() error {
		if sessions, _ := os.ReadDir("/sys/class/iscsi_session"); len(sessions) > 0 {
			return fmt.Errorf("it has %v", sessions)
		}
		return nil
	})
	s.subtest("a volume grows while its pod runs", func(s volumeHost) {
		s.apply(claim("own", "32Mi"), podWithVolume("own", pvcSource("own")))
		s.waitPodOutput("No space left", "own", "dd if=/dev/zero of=/data/full bs=1M count=60 2>&1; true")
		s.Troupe("patch", "pvc", "own", "-p", `{"spec": {"resources": {"requests": {"storage": "200Mi"}}}}`)
		s.waitOutput("200Mi", "get", "pvc", "own")
		s.waitPodOutput("written", "own", "dd if=/dev/zero of=/data/full bs=1M count=60 && echo written")
	})
	s.subtest("SCTP through a Service and a NetworkPolicy", func(s volumeHost) { checkSCTP(s.t, s.Host) })
	s.subtest("QoS classes have their CPU weights in cgroup v2", func(s volumeHost) {
		for _, name := range []string{"one", "two"} {
			s.apply(strings.Replace(podWithVolume(name, "emptyDir: {}"), "args:", "resources: {requests: {cpu: 500m}}, args:", 1))
			e2e.WaitReady(s.t, s.Host, name, 1)
		}
		weight := func(group string) int {
			text, _ := os.ReadFile(filepath.Join("/sys/fs/cgroup", h.Cgroup, group, "cpu.weight"))
			n, _ := strconv.Atoi(strings.TrimSpace(string(text)))
			return n
		}
		if one := weight("burstable/pod" + string(e2e.Pod(s.t, s.Host, "one").UID)); one < 2 || weight("burstable") != 2*one || weight("besteffort") != 1 {
			s.t.Errorf("cpu.weight: one of two pods %d, Burstable %d (want their sum), BestEffort %d (want 1)", one, weight("burstable"), weight("besteffort"))
		}
	})
}

const sctpManifest = `---
{apiVersion: v1, kind: Service, metadata: {name: sctp}, spec: {selector: {app: server}, ports: [{protocol: SCTP, port: 80, targetPort: 8080}]}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: sctp}
spec:
  podSelector: {matchLabels: {app: server}}
  ingress: [{from: [{podSelector: {matchLabels: {app: friend}}}], ports: [{protocol: SCTP, port: 8080}]}]
`

// checkSCTP connects through a Service whose NetworkPolicy admits the pod "friend", and not the pod "stranger".
func checkSCTP(t *testing.T, h *lab.Host) {
	h.LoadImages("troupe-test")
	h.TroupeIn(e2e.ShellPodManifest("server", "true", "")+e2e.ShellPodManifest("friend", "true", "")+e2e.ShellPodManifest("stranger", "true", "")+sctpManifest, "apply", "-f", "-")
	socket := func(pod string) (fd int) {
		err := h.InPod(e2e.WaitReady(t, h, pod, 1)[0].UID)(func() (err error) {
			if fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, unix.IPPROTO_SCTP); err != nil {
				return err
			}
			t.Cleanup(func() { unix.Close(fd) })
			wait := &unix.Timeval{Sec: 3}
			return errors.Join(unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_SNDTIMEO, wait), unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, wait))
		})
		if err != nil {
			t.Fatal(err)
		}
		return fd
	}
	listener := socket("server")
	if err := errors.Join(unix.Bind(listener, &unix.SockaddrInet4{Port: 8080}), unix.Listen(listener, 8)); err != nil {
		t.Fatal(err)
	}
	service := &unix.SockaddrInet4{Port: 80, Addr: netip.MustParseAddr(h.Troupe("get", "service", "sctp", "-o", "jsonpath={.spec.clusterIP}")).As4()}
	lab.Eventually(t, e2e.Timeout, "the allowed pod's data arrives", func() error {
		client := socket("friend")
		if err := unix.Connect(client, service); err != nil {
			return err
		}
		server, _, err := unix.Accept(listener)
		if err != nil {
			return err
		}
		defer unix.Close(server)
		got := make([]byte, 5)
		_, sent := unix.Write(client, []byte("hello"))
		if _, err := unix.Read(server, got); string(got) != "hello" {
			return fmt.Errorf("%q: %w", got, errors.Join(sent, err))
		}
		return nil
	})
	if err := unix.Connect(socket("stranger"), service); err == nil {
		t.Error("the policy admits the pod stranger")
	}
}
