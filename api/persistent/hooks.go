package persistent

import (
	"encoding/json"
	"regexp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/troupe-sh/troupe/messages"
)

// The pod annotations that define backup hooks.
const (
	beforeBackup    = "troupe.sh/before-backup"
	afterBackup     = "troupe.sh/after-backup"
	backupContainer = "troupe.sh/backup-container"
)

// jsonArray distinguishes a JSON array from a shell command line, which can also begin with "[ " or "[[". It matches
// "[" directly followed by any other character, or followed by a quoted string and then a comma or the final "]".
var jsonArray = regexp.MustCompile(`^\s*\[([^\s[]|\s*"[^"]*"\s*(,|]\s*$))`)

// HookOf returns the commands to run in a pod before and after a backup, or nil if there are none.
func HookOf(p *corev1.Pod) (h *messages.BackupHook, errs field.ErrorList) {
	if p.Annotations[beforeBackup] == "" && p.Annotations[afterBackup] == "" || len(p.Spec.Containers) == 0 {
		return nil, nil
	}
	fieldPath := field.NewPath("metadata", "annotations")
	command := func(key string) (words []string) {
		text := p.Annotations[key]
		if text == "" {
			return nil
		}
		if !jsonArray.MatchString(text) {
			return []string{"sh", "-c", text}
		}
		if err := json.Unmarshal([]byte(text), &words); err != nil {
			errs = append(errs, field.Invalid(fieldPath.Key(key), text, `must be a shell command line or a JSON array such as ["redis-cli", "save"]`))
		}
		return words
	}
	h = &messages.BackupHook{PodUid: string(p.UID), Container: p.Spec.Containers[0].Name, Before: command(beforeBackup), After: command(afterBackup)}
	if named, ok := p.Annotations[backupContainer]; ok {
		h.Container = named
		if !slices.ContainsFunc(slices.Concat(p.Spec.Containers, p.Spec.InitContainers), func(c corev1.Container) bool { return c.Name == named }) {
			errs = append(errs, field.Invalid(fieldPath.Key(backupContainer), named, "must be the name of a container of the pod"))
		}
	}
	return h, errs
}
