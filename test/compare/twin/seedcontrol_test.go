//go:build integration && long

package twin

import (
	_ "embed"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	applycorev1 "k8s.io/client-go/applyconfigurations/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestSeeds controls its containers through files in a hostPath directory, which their script,
// testdata/container.sh, reads and writes. A seed is one random pod with random operations, and a side is its run on
// either Troupe or Kubernetes. The script executes NAME.request and then deletes it, and blocks in an event while
// NAME.hold-EVENT exists. It sleeps by reading the FIFO "idle" with a timeout.

//go:embed testdata/container.sh
var seedContainerScript string

// prepareSeed creates the namespace, and the files that control the containers.
func (s *side) prepareSeed() {
	s.createNamespace()
	must.Succeed(s, syscall.Mkfifo(s.controlPath("idle"), 0o600))
	must.Succeed(s, os.Mkdir(s.controlPath("data"), 0o755))
	s.writeControl("data/file", "0")
	s.writeControl("container.sh", seedContainerScript)
}

// removeSeed runs after every seed, and deletes the pod if it still exists. The namespace stays, because deleting it
// takes a hundred requests.
func (s *side) removeSeed() {
	s.logIfFailed()
	s.releaseEvent("*", "*")
	must.Succeed(s, s.pods().DeleteCollection(s.ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
	_, err := s.pods().Patch(s.ctx, seedPod, types.MergePatchType, []byte(`{"metadata": {"finalizers": null}}`), metav1.PatchOptions{})
	if !apierrors.IsNotFound(err) {
		must.Succeed(s, err)
	}
}

func (s *side) controlPath(name string) string { return filepath.Join(s.dir(), name) }

func (s *side) writeControl(name, text string) {
	must.Succeed(s, os.WriteFile(s.controlPath("new"), []byte(text+"\n"), 0o644))
	must.Succeed(s, os.Rename(s.controlPath("new"), s.controlPath(name)))
}

// readControl returns a file's trimmed text, which is empty if the file does not exist.
func (s *side) readControl(name string) string {
	text, err := os.ReadFile(s.controlPath(name))
	if !errors.Is(err, os.ErrNotExist) {
		must.Succeed(s, err)
	}
	return strings.TrimSpace(string(text))
}

// holdEvent keeps a container's hook or its handler of SIGTERM from returning.
func (s *side) holdEvent(container, event string) { s.writeControl(container+".hold-"+event, "") }

// releaseEvent undoes holdEvent. Its arguments are glob patterns.
func (s *side) releaseEvent(container, event string) {
	files, err := filepath.Glob(s.controlPath(container + ".hold-" + event))
	must.Succeed(s, err)
	for _, file := range files {
		must.Succeed(s, os.Remove(file))
	}
}

// runInMainProcess has a container's main process run one line of shell, and returns its output and errors.
func (s *side) runInMainProcess(container, request string) (output, failures string) {
	timeout := *kubernetesTimeout
	if s.isTroupe() {
		timeout = *troupeTimeout
	}
	s.writeControl(container+".request", request)
	lab.Eventually(s, timeout, "container "+container+" on "+s.product+" responds", func() error {
		if s.readControl(container+".request") != "" {
			return errors.New("its request is pending: " + request)
		}
		return nil
	})
	return s.readControl(container + ".response"), s.readControl(container + ".errors")
}

// killContainer sends SIGKILL from the node.
func (s *side) killContainer(container string) {
	for _, pid := range s.processes("\x00main\x00" + s.controlPath(container) + "\x00") {
		_ = syscall.Kill(pid, syscall.SIGKILL) // a subshell ends with its parent
	}
}

// patchSeedPod applies a strategic merge patch in YAML.
func (s *side) patchSeedPod(patch string, subresource ...string) {
	data, err := yaml.YAMLToJSON([]byte(s.expand(patch)))
	must.Succeed(s, err)
	_, err = s.pods().Patch(s.ctx, seedPod, types.StrategicMergePatchType, data, metav1.PatchOptions{}, subresource...)
	if err != nil {
		s.Fatalf("patch the pod on %s: %v", s.product, err)
	}
}

// writeSource creates or replaces the ConfigMap "config" or the Secret "secret". One of its keys is renamed each time.
func (s *side) writeSource(name, version string) {
	core, options := s.client.CoreV1(), metav1.ApplyOptions{FieldManager: "twin"}
	var err error
	if name == "config" {
		data := map[string]string{"key": version, "key-" + version: "x"}
		_, err = core.ConfigMaps(s.namespace).Apply(s.ctx, applycorev1.ConfigMap(name, s.namespace).WithData(data), options)
	} else {
		data := map[string][]byte{"key": []byte(version), "key-" + version: []byte("x")}
		_, err = core.Secrets(s.namespace).Apply(s.ctx, applycorev1.Secret(name, s.namespace).WithData(data), options)
	}
	must.Succeed(s, err)
}
