package poddir

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/logs"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// linkNameMax is the length at which the kubelet cuts a link's name, before it appends ".log".
const linkNameMax = 251

// linkDir is DATA/logs/containers, which has the contents of the kubelet's /var/log/containers.
func (d *Dir) linkDir() string { return filepath.Join(filepath.Dir(d.logsDir), "containers") }

// linkOf returns the link for the log file at path, and its target. The target is relative, so
// it resolves wherever a log shipper mounts the two directories.
func (d *Dir) linkOf(path string) (link, target string, ok bool) {
	rel, _ := strings.CutPrefix(path, d.logsDir+"/")
	parts := strings.Split(rel, "/") // NAMESPACE_POD_UID, CONTAINER, ATTEMPT.log
	if len(parts) != 3 {
		return "", "", false
	}
	podParts, container := strings.Split(parts[0], "_"), parts[1] // podParts has the pod's namespace, name and UID
	attempt, err := strconv.ParseUint(strings.TrimSuffix(parts[2], ".log"), 10, 32)
	if len(podParts) != 3 || err != nil {
		return "", "", false
	}
	id := pod.HexID(pod.ContainerID(types.UID(podParts[2]), container, uint32(attempt)))
	name := podParts[1] + "_" + podParts[0] + "_" + container + "-" + id
	return filepath.Join(d.linkDir(), name[:min(len(name), linkNameMax)]+".log"), filepath.Join("..", filepath.Base(d.logsDir), rel), true
}

// LinkLog creates the link by which log shippers find the log file at path. A failure is only
// logged, because the container can run without the link.
func (d *Dir) LinkLog(path string) {
	link, target, ok := d.linkOf(path)
	if currentTarget, _ := os.Readlink(link); !ok || currentTarget == target {
		return
	}
	_ = os.Remove(link) // the attempts of a container share a name that was cut
	if err := errors.Join(os.MkdirAll(d.linkDir(), 0o755), os.Symlink(target, link)); err != nil {
		d.log.Warn("cannot link a container log; log shippers may miss it", slog.String("path", path), slog.Any("error", err))
	}
}

// RelinkLogs links every log file and removes the links without a file, which a crash or an
// earlier release leaves behind.
func (d *Dir) RelinkLogs() {
	if err := d.unlink(func(target string) bool {
		_, err := os.Stat(filepath.Join(d.linkDir(), target))
		return errors.Is(err, fs.ErrNotExist)
	}); err != nil {
		d.log.Warn("cannot remove stale links to container logs", slog.Any("error", err))
	}
	files, _ := fs.Glob(os.DirFS(d.logsDir), "*/*/*.log") // the pattern is valid
	for _, file := range files {
		d.LinkLog(filepath.Join(d.logsDir, file))
	}
}

// unlinkLog removes the link to the log file at path.
func (d *Dir) unlinkLog(path string) error {
	link, target, ok := d.linkOf(path)
	if currentTarget, _ := os.Readlink(link); !ok || currentTarget != target {
		return nil
	}
	return os.RemoveAll(link)
}

// unlinkPod removes the links to a pod's logs.
func (d *Dir) unlinkPod(uid types.UID) error {
	return d.unlink(func(target string) bool {
		return logs.UID(filepath.Base(filepath.Dir(filepath.Dir(target)))) == string(uid)
	})
}

// unlink removes the links whose target matches.
func (d *Dir) unlink(matches func(target string) bool) error {
	entries, err := os.ReadDir(d.linkDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		link := filepath.Join(d.linkDir(), e.Name())
		if target, readErr := os.Readlink(link); readErr == nil && matches(target) {
			err = errors.Join(err, os.RemoveAll(link))
		}
	}
	return err
}
