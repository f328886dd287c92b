package convert

import (
	"cmp"

	"github.com/compose-spec/compose-go/v2/types"
)

// HostMount is a bind mount that stays a host path, with its backup schedules. Each schedule can be empty or "never".
type HostMount struct {
	Service string // as in the Compose file
	Source  string
	// Own is the mount's schedule. Inherited is its service's, and applies only inside the project's directory.
	Own, Inherited string
}

const (
	backupKey = "backup"
	// BackupAnnotation has the backup schedule of a PVC or a host path.
	BackupAnnotation = "troupe.sh/backup-schedule"
)

// ownSchedule returns x-troupe.backup of a bind mount, or of the volume that stands for one.
func (m mount) ownSchedule() string {
	entries, _ := m.Extensions[extensionKey].(map[string]any) // checkMountSettings reports the errors
	return cmp.Or(scalar(entries[backupKey]), m.volumeSchedule)
}

// recordHostMount adds a host path to the plan. Without a node, the path is that of whichever node runs the pod.
func (s *service) recordHostMount(m mount) {
	own := m.ownSchedule()
	if s.options.Node == "" {
		if isScheduled(own) {
			s.warnf("volumes", "%s is not backed up, because this command does not run on a node", m.Source)
		}
		return
	}
	s.plan.HostMounts = append(s.plan.HostMounts, HostMount{Service: s.config.Name, Source: m.Source, Own: own, Inherited: s.extension.storage[backupKey]})
}

// warnOfUnprotectedDirectory reports the backups and standby copies that the user may expect of a live directory.
func (s *service) warnOfUnprotectedDirectory(m mount) {
	isExpected := func(key string) bool {
		return !m.ReadOnly && isScheduled(cmp.Or(s.extension.storage[key], s.storage.storage[key]))
	}
	if isExpected("standby") {
		s.warnf("volumes", "%s is a host path, which gets no standby copy; to make it a PVC, list %s in x-troupe.copy_binds", s.displayPath(m.Source), m.Target)
	}
	isUndecided := !within(s.project.WorkingDir, m.Source) && m.ownSchedule() == ""
	if isExpected(backupKey) && isUndecided {
		s.warnf("volumes", "%s is outside the project's directory, so it gets no backup; set x-troupe.backup on the mount itself", m.Source)
	}
}

// checkStorageKeys rejects a key of the service's x-troupe that applies to none of its mounts.
func (s *service) checkStorageKeys() {
	for _, key := range sortedKeys(s.extension.storage) {
		appliesToBinds := key == backupKey && len(s.result.Binds) > 0
		if len(s.pvcNames) == 0 && !appliesToBinds {
			s.failf("x-troupe."+key, "the service has no PVC; give it a named volume, or list a bind mount in x-troupe.copy_binds")
			return
		}
	}
}

// checkMountSettings validates the x-troupe key of a mount.
func (s *service) checkMountSettings(m mount) {
	if m.Type == types.VolumeTypeBind {
		readSettings(s.reporter, m.Extensions, []string{backupKey})
	} else if m.Extensions[extensionKey] != nil {
		s.failf("volumes."+extensionKey, "has no effect on the mount at %s, which is no bind mount; move it to the service or a top-level volume", m.Target)
	}
}
