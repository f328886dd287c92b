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
	podParts := strings.Split(parts[0], "_")
	container := parts[1]
	attempt, err := strconv.ParseUint(strings.TrimSuffix(parts[2], ".log"), 10, 32)
	if len(podParts) != 3 || err != nil {
		return "", "", false
	}
	namespace, podName, uid := podParts[0], podParts[1], types.UID(podParts[2])
	id := pod.HexID(pod.ContainerID(uid, container, uint32(attempt)))
	name := podName + "_" + namespace + "_" + container + "-" + id
	name = name[:min(len(name), linkNameMax)]
	link = filepath.Join(d.linkDir(), name+".log")
	target = filepath.Join("..", filepath.Base(d.logsDir), rel)
	return link, target, true
}

// LinkLog creates the link by which log shippers find the log file at path. A failure is only
// logged, because the container can run without the link.
func (d *Dir) LinkLog(path string) {
	link, target, ok := d.linkOf(path)
	currentTarget, _ := os.Readlink(link) // empty if there is no link
	if !ok || currentTarget == target {
		return
	}
	_ = os.Remove(link) // if the name was truncated, an earlier attempt's link has it too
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
	currentTarget, _ := os.Readlink(link) // empty if there is no link
	if !ok || currentTarget != target {
		return nil
	}
	return os.RemoveAll(link)
}

// unlinkPod removes the links to a pod's logs.
func (d *Dir) unlinkPod(uid types.UID) error {
	return d.unlink(func(target string) bool {
		podDir := filepath.Dir(filepath.Dir(target)) // without CONTAINER/ATTEMPT.log
		return logs.UID(filepath.Base(podDir)) == string(uid)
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
