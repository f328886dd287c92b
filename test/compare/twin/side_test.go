//go:build integration && long

package twin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	busyboxImage = "busybox:1.28"
	stepTimeout  = 4 * time.Minute // for a condition or a command, even on a heavily loaded machine
)

// side is the run of a case on either the Troupe node or the Kubernetes node. Only the case's goroutine may fail it or
// record observations.
type side struct {
	lab.TB
	*testNode
	ctx          context.Context
	namespace    string // the same on both sides
	observations []observation
}

func (s *side) isTroupe() bool { return s.testNode == troupeNode }

// await waits until check returns nil.
func (s *side) await(what string, check func() error) { lab.Eventually(s, stepTimeout, what, check) }

// dir returns the case's directory for hostPath volumes. The node and the test see it at the same path.
func (s *side) dir() string { return filepath.Join(s.host.Dir, s.namespace) }

func (s *side) createNamespace() {
	must.Succeed(s, os.Mkdir(s.dir(), 0o755))
	core := s.client.CoreV1()
	_, err := core.Namespaces().Create(s.ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: s.namespace}}, metav1.CreateOptions{})
	must.Succeed(s, err)
	s.await("the default ServiceAccount exists", func() error {
		_, err := core.ServiceAccounts(s.namespace).Get(s.ctx, "default", metav1.GetOptions{})
		return err
	})
}

func (s *side) logIfFailed() {
	if s.Failed() {
		out, _ := s.tryKubectl("", "get", "pods,events")
		s.Logf("pods and Events on %s:\n%s", s.product, out)
	}
}

func (s *side) deleteNamespace() {
	s.logIfFailed()
	must.Succeed(s, s.client.CoreV1().Namespaces().Delete(s.ctx, s.namespace, metav1.DeleteOptions{}))
}

// expand replaces $IMAGE (busybox), $NAMESPACE, $NODE and $DIR, and no other variable.
func (s *side) expand(text string) string {
	return strings.NewReplacer("$IMAGE", busyboxImage, "$NAMESPACE", s.namespace, "$NODE", s.host.Name, "$DIR", s.dir()).Replace(text)
}

// apply expands and applies YAML documents.
func (s *side) apply(manifest string) {
	if out, code := s.tryKubectl(s.expand(manifest), "apply", "--server-side", "--force-conflicts", "-f", "-"); code != 0 {
		s.Fatalf("kubectl apply: %s", out)
	}
}

// kubectlCommand returns an unstarted kubectl for the case's namespace.
func (s *side) kubectlCommand(args ...string) *exec.Cmd {
	return s.host.Command(s.stepContext(), lab.Kubectl(s), append([]string{
		"--kubeconfig", s.kubeconfig, "--cache-dir", filepath.Join(s.host.Dir, "kubectl"), "--namespace", s.namespace,
	}, args...)...)
}

// kubectl returns the output of a kubectl command that must succeed.
func (s *side) kubectl(args ...string) string { return s.output(s.kubectlCommand(args...)) }

// tryKubectl returns both output streams and the exit code.
func (s *side) tryKubectl(stdin string, args ...string) (string, int) {
	c := s.kubectlCommand(args...)
	c.Stdin = strings.NewReader(stdin)
	out, err := c.CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); err != nil && (!ok || !exit.Exited()) {
		s.Fatalf("kubectl %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out)), c.ProcessState.ExitCode()
}

// onNode expands a shell script, runs it on the node and returns its output. It must succeed.
func (s *side) onNode(script string) string {
	return s.output(s.command(s.stepContext(), "sh", "-ec", s.expand(script)))
}

// processes returns the IDs of the processes whose command line contains text.
func (s *side) processes(text string) (pids []int) {
	entries, err := os.ReadDir("/proc")
	must.Succeed(s, err)
	for _, e := range entries {
		argv, _ := os.ReadFile("/proc/" + e.Name() + "/cmdline") // empty if the process has exited
		if pid, err := strconv.Atoi(e.Name()); err == nil && strings.Contains(string(argv), text) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// awaitNoProcesses waits until no process has a path in the case's directory as an argument.
func (s *side) awaitNoProcesses() {
	s.await("the containers' processes on "+s.product+" have exited", func() error {
		if pids := s.processes(s.dir() + "/"); len(pids) > 0 {
			return fmt.Errorf("the processes %v remain", pids)
		}
		return nil
	})
}

// loadImage loads busybox with an edited configuration and further layers, and returns the image's name.
func (s *side) loadImage(tag string, edit func(*v1.Config), layers ...v1.Layer) string {
	image, err := mutate.AppendLayers(lab.ImageOf(s, "busybox"), layers...)
	must.Succeed(s, err)
	file, err := image.ConfigFile()
	must.Succeed(s, err)
	edit(&file.Config)
	image, err = mutate.Config(image, file.Config)
	must.Succeed(s, err)
	ref, err := name.NewTag("registry.invalid/" + s.namespace + ":" + tag)
	must.Succeed(s, err)
	archive := s.dir() + "-image.tar"
	must.Succeed(s, tarball.WriteToFile(archive, ref, image))
	s.output(s.importCommand(s.stepContext(), archive))
	return ref.String()
}

// output returns the trimmed standard output of a command that must succeed.
func (s *side) output(c *exec.Cmd) string {
	var stderr strings.Builder
	c.Stderr = &stderr
	out, err := c.Output()
	if err != nil {
		s.Fatalf("%s: %v: %s%s", c, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

func (s *side) stepContext() context.Context {
	ctx, cancel := context.WithTimeout(s.ctx, stepTimeout)
	s.Cleanup(cancel)
	return ctx
}
