//go:build integration && long

package node_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// requiredMemory is the minimum in docs/start/requirements.md.
const requiredMemory = 512 << 20

// The limit covers the CLI, the agent, its containerd and helper processes, the pods, and their page cache.
func TestTheDemoAndARolloutFitInTheRequiredMemory(t *testing.T) {
	t.Parallel()
	root := must.Get(lab.Root())(t)
	group := "/" + envtest.UniqueName()
	h := startInCgroup(t, root, group)
	h.LoadImages("example-redis", "example-guestbook")

	deployments := []string{"book-leader", "book-followers", "guestbook"}
	check := func(entry string) {
		t.Helper()
		for _, name := range deployments {
			h.Troupe("rollout", "status", "deployment", name, "--timeout=3m")
		}
		signGuestbook(t, h, entry)
		checkNoPodFailed(t, h)
		checkNoOOMKills(t, group)
		t.Logf("%s: the working set is %d MiB", entry, must.Get(cgroup.Usage(group))(t).Memory>>20)
	}
	h.Troupe("apply", "-k", filepath.Join(root, "examples/guestbook"))
	check("before the rollout")
	for _, name := range deployments {
		h.Troupe("rollout", "restart", "deployment", name)
	}
	check("after the rollout")

	inGroup := "0::" + group + "/"
	if !cgroup.Unified() {
		inGroup = ":memory:" + group + "/"
	}
	for _, program := range []string{"trouped", "troupe-keeper", "troupe-ingress", "containerd", "containerd-shim-troupe-v2", "frontend"} {
		lab.Eventually(t, e2e.Timeout, program+" runs under the limit", func() error {
			pids := h.Processes(program)
			if len(pids) == 0 {
				return errors.New("there is no such process")
			}
			for _, pid := range pids {
				if groups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)); !strings.Contains(string(groups), inGroup) {
					return fmt.Errorf("process %d has the cgroups %q (%v)", pid, groups, err)
				}
			}
			return nil
		})
	}
}

// startInCgroup starts a node whose commands and pods all run below group, with [requiredMemory] and no swap.
func startInCgroup(t *testing.T, root, group string) *lab.Host {
	t.Helper()
	system, pods := group+"/system", group+"/pods"
	t.Cleanup(func() { must.Succeed(t, cgroup.Remove(group)) })
	for _, limited := range []string{group, pods} { // the limit of pods becomes the node's capacity
		must.Succeed(t, cgroup.Make(limited, container.Resources{Memory: requiredMemory}))
	}
	must.Succeed(t, cgroup.Make(system, container.Resources{}))
	enter := "echo $$ >" + filepath.Join(memoryHierarchy(), system, "cgroup.procs")

	// The kernel charges a file's pages to the cgroup that first uses them, so the node needs its own copies of the programs.
	copies := t.TempDir()
	programs := []string{must.Get(exec.LookPath("containerd"))(t), must.Get(exec.LookPath("runc"))(t)}
	for name := range strings.FieldsSeq(string(must.Get(os.ReadFile(filepath.Join(root, "deploy/programs.txt")))(t))) {
		programs = append(programs, filepath.Join(root, "bin", name))
	}
	install := exec.Command("sh", append([]string{"-ec", enter + `; cp -t "$0" "$@"; sync "$0"/*`, copies}, programs...)...)
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("copy the programs: %v: %s", err, out)
	}

	wrapper := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh -e\n%s\nPATH=%s:$PATH exec troupe \"$@\"\n", enter, copies)
	must.Succeed(t, os.WriteFile(filepath.Join(wrapper, "troupe"), []byte(script), 0o755))
	h := e2e.NewHost(t, lab.Options{Programs: wrapper, Switch: lab.NewSwitch(t)})
	h.Cgroup = strings.TrimPrefix(pods, "/")
	h.Up()
	return h
}

func memoryHierarchy() string {
	if cgroup.Unified() {
		return "/sys/fs/cgroup"
	}
	return "/sys/fs/cgroup/memory"
}

// signGuestbook writes an entry through the Ingress, and waits until it can be read from the Redis followers.
func signGuestbook(t *testing.T, h *lab.Host, entry string) {
	t.Helper()
	url := fmt.Sprintf("http://%s/entries", h.Addr)
	lab.Eventually(t, e2e.Timeout, "the guestbook stores an entry", func() error {
		response, err := h.HTTP().Post(url, "text/plain", strings.NewReader(entry))
		if err != nil {
			return err
		}
		response.Body.Close()
		if response.StatusCode != http.StatusNoContent {
			return fmt.Errorf("posting returned %s", response.Status)
		}
		if entries, err := e2e.Get(h, url); !strings.Contains(entries, entry) {
			return fmt.Errorf("the entries are %q (%v)", entries, err)
		}
		return nil
	})
}

// checkNoPodFailed fails the test if a container has restarted or a pod was evicted.
func checkNoPodFailed(t *testing.T, h *lab.Host) {
	t.Helper()
	pods := must.Get(h.Client().CoreV1().Pods(h.Namespace).List(t.Context(), metav1.ListOptions{}))(t)
	for _, pod := range pods.Items {
		if pod.Status.Phase == corev1.PodFailed && pod.DeletionTimestamp == nil {
			t.Errorf("pod %s has failed: %s", pod.Name, pod.Status.Message)
		}
		for _, status := range pod.Status.ContainerStatuses {
			if status.RestartCount > 0 {
				t.Errorf("pod %s has restarted after %v", pod.Name, status.LastTerminationState.Terminated)
			}
		}
	}
}

// checkNoOOMKills reads every cgroup below group, because cgroup v1 counts a kill only in the victim's own cgroup.
func checkNoOOMKills(t *testing.T, group string) {
	t.Helper()
	err := filepath.WalkDir(filepath.Join(memoryHierarchy(), group), func(dir string, entry fs.DirEntry, err error) error {
		var kills int64
		if err == nil && entry.IsDir() {
			kills, err = cgroup.OOMKills(strings.TrimPrefix(dir, memoryHierarchy()))
		}
		if kills > 0 {
			t.Errorf("%s has %d OOM kills", dir, kills)
		}
		if errors.Is(err, fs.ErrNotExist) { // the cgroup of a deleted pod
			return nil
		}
		return err
	})
	must.Succeed(t, err)
}
