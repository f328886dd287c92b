package podrestart

import "time"

// MaxBackoffAnnotation caps the delay before a pod's containers restart. A node raises it to its own floor.
const MaxBackoffAnnotation = "troupe.sh/max-restart-backoff"

// MaxBackoff returns the cap in a pod's annotations. ok is false if it is missing or invalid.
func MaxBackoff(annotations map[string]string) (limit time.Duration, ok bool) {
	limit, err := time.ParseDuration(annotations[MaxBackoffAnnotation])
	return limit, err == nil && limit >= 0
}
