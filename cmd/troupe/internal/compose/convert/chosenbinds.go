package convert

import (
	"errors"
	"path"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
)

// This file translates x-troupe.copy_binds, which turns chosen bind mounts into PVCs while the others stay host paths.

// ChosenAnnotation marks the PVC of such a mount. Any other copied directory means that the project copies them all.
const ChosenAnnotation = "compose.troupe.sh/chosen"

const copyBindsKey = "copy_binds"

// parseTargets reads the value of [copyBindsKey]. Like Compose when it merges files, it identifies a mount by its target.
func parseTargets(value any) (targets []string, _ error) {
	for _, item := range asList(value) {
		target, _ := item.(string)
		if !path.IsAbs(target) {
			return nil, errors.New("must list paths in the container, such as /var/lib/mysql for the mount ./db:/var/lib/mysql")
		}
		targets = append(targets, path.Clean(target))
	}
	return targets, nil
}

// bindSource returns the host path of a bind mount, or "" for any other mount.
func (c *converter) bindSource(volume types.ServiceVolumeConfig) string {
	source := volume.Source
	if volume.Type != types.VolumeTypeBind {
		source = c.boundDirectory(c.project.Volumes[volume.Source])
	}
	if source == "" {
		return ""
	}
	return filepath.Clean(source)
}

// bindSourceAt returns the host path that a service mounts at target, or "".
func (c *converter) bindSourceAt(config types.ServiceConfig, target string) string {
	for _, volume := range config.Volumes {
		if path.Clean(volume.Target) == target {
			return c.bindSource(volume)
		}
	}
	return ""
}

// chosenDirectories returns the sources of all chosen mounts, each before those below it. One service's choice applies
// to all, so that they keep sharing the files. Disabled services count, so that profiles do not change the PVC.
func (c *converter) chosenDirectories() (directories []string) {
	for _, config := range c.project.AllServices() {
		entries, _ := config.Extensions[extensionKey].(map[string]any)
		targets, _ := parseTargets(entries[copyBindsKey]) // readSettings reports the error
		for _, target := range targets {
			if source := c.bindSourceAt(config, target); source != "" {
				directories = appendNew(directories, source)
			}
		}
	}
	slices.Sort(directories)
	return directories
}

// chosenRoot returns the highest chosen directory that contains source, or "".
func (c *converter) chosenRoot(source string) string {
	for _, directory := range c.chosenDirectories() {
		if within(directory, source) {
			return directory
		}
	}
	return ""
}

func (s *service) checkChosenBinds() {
	const key = extensionKey + "." + copyBindsKey
	for _, target := range s.extension.copyBinds {
		source := s.bindSourceAt(s.config, target)
		if source == "" {
			s.failf(key, "the service has no bind mount at %s; specify the mount's path in the container", target)
			continue
		}
		info, err := s.options.Files.Stat(source)
		isFile := err == nil && !info.IsDir()
		if isFile || s.isSystemPath(source) {
			s.failf(key, "%s is a file or a system path; list only directories with the app's data", s.displayPath(source))
		}
	}
}

// warnOfStaleFiles warns if a host path contains a chosen directory, as that of a backup service can.
func (s *service) warnOfStaleFiles(source string) {
	for _, directory := range s.chosenDirectories() {
		if within(source, directory) {
			s.warnf("volumes", "the mount of %s shows the old files of %s, which is now a PVC; if the service needs them, mount %[2]s too",
				s.displayPath(source), s.displayPath(directory))
		}
	}
}
