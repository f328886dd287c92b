package ctrd

import (
	"cmp"
	"context"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

// The test container shows whether containerd, the shim and runc can start a container at all. It runs
// "troupe-keeper -help" in an empty tmpfs. It needs nothing that pods can use up or configure: it has no
// image, no sandbox and no address, and its cgroup is outside theirs.

const testContainerID = "troupe-test"

var unusableProgram = regexp.MustCompile(`no such file|permission denied|exec format error`)

// TestContainer starts and removes the test container. Calls must not overlap.
func (r *Runtime) TestContainer(ctx context.Context) nodecheck.Result {
	ctx = r.withNamespace(ctx)
	defer r.removeTestContainer(ctx)
	cached, err := r.createTestContainer(ctx)
	if err == nil {
		err = r.createTask(ctx, testContainerID, cached)
	}
	if err == nil {
		_, err = r.tasks.Start(ctx, &tasks.StartRequest{ContainerID: testContainerID})
	}
	return testResult(cmp.Or(ctx.Err(), translateError(err)))
}

// testResult interprets the error of a start.
func testResult(err error) nodecheck.Result {
	switch {
	case err == nil:
		return nodecheck.Result{Outcome: nodecheck.Passed}
	case strings.Contains(err.Error(), initBinary) && unusableProgram.MatchString(err.Error()):
		// runc works, but cannot mount or execute the keeper, as when that is dynamically linked. Pods are not affected.
		return nodecheck.Result{Outcome: nodecheck.Passed}
	}
	return nodecheck.Result{Outcome: nodecheck.Failed, Cause: err.Error()}
}

func (r *Runtime) createTestContainer(ctx context.Context) (*cachedContainer, error) {
	runtime, err := r.runtimeForHandler("", false)
	if err != nil {
		return nil, err
	}
	oci, err := r.testContainerSpec()
	if err != nil {
		return nil, err
	}
	spec, err := typeurl.MarshalAny(oci)
	if err != nil {
		return nil, err
	}
	record := containers.Container{
		ID: testContainerID, Spec: spec, Runtime: runtime,
		// Like a sandbox's init process, it has no snapshot, and is hidden from the list of containers.
		Labels: map[string]string{labelSandboxInit: "true", labelGroup: testContainerID},
	}
	if _, err := r.containers.Create(ctx, record); err != nil {
		return nil, err
	}
	cached := r.ensureCached(record)
	cached.rootfs.Store(&[]mount.Mount{{Type: "tmpfs", Source: "tmpfs"}})
	return cached, nil
}

// testContainerSpec requires nothing of the host that an ordinary pod does not require.
func (r *Runtime) testContainerSpec() (*specs.Spec, error) {
	const absent = os.DevNull // in place of a sandbox's files
	podsCgroup := path.Join("/", cmp.Or(r.config.CgroupParent, "troupe"))
	in := specInput{
		Spec: container.Spec{
			ID: testContainerID, Command: []string{initBinary, "-help"},
			Mounts:    []container.Mount{{HostPath: r.config.KeeperPath, ContainerPath: initBinary, ReadOnly: true}},
			Resources: container.Resources{OOMScoreAdj: initOOMScoreAdj},
			Security:  container.Security{Seccomp: "Unconfined"}, // pods can use up the kernel's memory for filters
		},
		paths:    sandbox.Paths{Shm: absent, Hosts: absent, ResolvConf: absent, Hostname: absent, Cgroup: podsCgroup},
		oomFloor: r.oomFloor, shimGroup: testContainerID, blankMountNS: r.blankMountNSPath(), rlimits: r.rlimits(),
	}
	oci, err := in.oci()
	if err != nil {
		return nil, err
	}
	for _, kind := range []specs.LinuxNamespaceType{specs.NetworkNamespace, specs.IPCNamespace, specs.UTSNamespace} {
		oci.Linux.Namespaces = append(oci.Linux.Namespaces, specs.LinuxNamespace{Type: kind})
	}
	oci.Mounts = slices.DeleteFunc(oci.Mounts, func(m specs.Mount) bool { return m.Source == absent })
	oci.Linux.CgroupsPath = podsCgroup + "-test-container"
	return oci, nil
}

// removeTestContainer only logs a failure, because the next test or the next agent tries again.
func (r *Runtime) removeTestContainer(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	err := r.remove(ctx, testContainerID)
	// A shim cannot delete its task with a broken runc, and the task would make all further tests fail.
	if err != nil && r.killShims(func(id string) bool { return id == testContainerID }) {
		for err != nil && sleep(ctx, shimWait) { // until containerd has cleaned up after the shim
			err = r.remove(ctx, testContainerID)
		}
	}
	if err != nil {
		r.config.Log.Warn("cannot remove the test container", "error", err)
	}
}
