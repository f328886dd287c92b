package persistent

// AddsHookCommand reports whether changing a pod's annotations from old to updated makes a backup
// run a command that it did not run before, or run one in a different container.
func AddsHookCommand(old, updated map[string]string) bool {
	for _, key := range []string{beforeBackup, afterBackup} {
		if updated[key] != "" && (updated[key] != old[key] || updated[backupContainer] != old[backupContainer]) {
			return true
		}
	}
	return false
}

// HasHookAnnotation reports whether annotations contain any of the backup hook keys.
func HasHookAnnotation(annotations map[string]string) bool {
	for _, key := range []string{beforeBackup, afterBackup, backupContainer} {
		if _, ok := annotations[key]; ok {
			return true
		}
	}
	return false
}
