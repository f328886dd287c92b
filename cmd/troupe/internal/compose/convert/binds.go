package convert

import (
	"errors"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
)

var (
	// systemTrees and systemFiles describe a running host, so a copy would be useless.
	systemTrees = []string{"/dev", "/proc", "/sys", "/run", "/var/run", "/var/log", "/var/lib/docker", "/lib/modules", "/usr/lib/modules", "/boot"}
	systemFiles = []string{"/", "/etc", "/var", "/usr", "/tmp", "/etc/passwd", "/etc/group", "/etc/os-release", "/etc/machine-id", "/etc/hostname", "/etc/hosts", "/etc/resolv.conf"}
	// timeZoneFiles are always copied. Many apps mount them, and would otherwise be unable to leave their node.
	timeZoneFiles = []string{"/etc/localtime", "/etc/timezone"}
	engineSockets = []string{"docker.sock", "podman.sock"}
)

// mountBind mounts a path of the host on which the command runs.
func (s *service) mountBind(m mount) {
	m.Source = filepath.Clean(m.Source)
	source := filepath.ToSlash(m.Source)
	if slices.Contains(engineSockets, path.Base(source)) || slices.Contains(engineSockets, path.Base(m.Target)) {
		s.failf("volumes", "%s: %s", source, noDocker)
		return
	}
	if s.isSystemPath(m.Source) {
		s.mountHostPath(m, corev1.HostPathUnset)
		return
	}
	info, err := s.options.Files.Stat(m.Source)
	missing := errors.Is(err, fs.ErrNotExist)
	isFile := err == nil && !info.IsDir()
	isTimeZone := slices.Contains(timeZoneFiles, source)
	live := s.options.Node != ""
	isDirectory := missing || err == nil && info.IsDir() // Docker creates a missing source as a directory
	switch {
	case isTimeZone && isFile:
		s.mountLocalFile("volumes", m.Source, m.Target, nil)
	case isTimeZone:
		s.warnf("volumes", "this host has no file %s, so it is not mounted; set the variable TZ instead", source)
	case s.chosenRoot(m.Source) != "": // the user may delete the directory after the copy
		s.mountCopiedDirectory(m)
	case missing && m.Bind != nil && !bool(m.Bind.CreateHostPath):
		s.failf("volumes", "%s does not exist; create it, or set bind.create_host_path", m.Source)
	case live && isDirectory:
		s.warnOfStaleFiles(m.Source)
		s.mountHostPath(m, corev1.HostPathDirectoryOrCreate)
		s.result.Binds = appendNew(s.result.Binds, m.Source)
	case live: // a file, or a path that only the agent may read
		s.mountHostPath(m, corev1.HostPathUnset)
		s.result.Binds = appendNew(s.result.Binds, m.Source)
	case isFile:
		if !m.ReadOnly {
			s.warnf("volumes", "the copy of %s is read-only; if the service writes to it, mount its directory", s.displayPath(m.Source))
		}
		s.warnOfPrivateFile(m, info)
		s.mountLocalFile("volumes", m.Source, m.Target, nil)
	default:
		s.mountCopiedDirectory(m)
	}
}

func (c *converter) isSystemPath(source string) bool {
	inSystemTree := slices.ContainsFunc(systemTrees, func(tree string) bool { return within(tree, source) })
	// A project can itself be in such a tree, as on a disk in /run/media.
	inProject := within(c.project.WorkingDir, source) && c.project.WorkingDir != "/"
	return !inProject && (inSystemTree || slices.Contains(systemFiles, filepath.ToSlash(source)))
}

// within reports whether path is directory or is below it.
func within(directory, path string) bool {
	relative, err := filepath.Rel(directory, path)
	return err == nil && filepath.IsLocal(relative)
}

func (s *service) mountHostPath(m mount, kind corev1.HostPathType) {
	source := &corev1.HostPathVolumeSource{Path: filepath.ToSlash(m.Source), Type: &kind}
	s.pinToNode("volumes", source.Path)
	s.recordHostMount(m)
	if kind == corev1.HostPathDirectoryOrCreate {
		s.warnOfUnprotectedDirectory(m)
	}
	attached := s.attachData(m, corev1.VolumeSource{HostPath: source}, "")
	switch propagation(m) {
	case types.PropagationSlave:
		attached.MountPropagation = new(corev1.MountPropagationHostToContainer)
	case types.PropagationShared:
		attached.MountPropagation = new(corev1.MountPropagationBidirectional)
		if !s.config.Privileged {
			s.failf("volumes.bind.propagation", `only a privileged container can share its mounts; use rslave, or set "privileged: true"`)
		}
	}
}

// propagation returns "private", "slave" or "shared". In Kubernetes, each is recursive.
func propagation(m mount) string {
	if m.Bind == nil || m.Bind.Propagation == "" {
		return types.PropagationPrivate
	}
	return strings.TrimPrefix(m.Bind.Propagation, "r")
}
