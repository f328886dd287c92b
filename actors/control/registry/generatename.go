package registry

import (
	"github.com/troupe-sh/troupe/api"
)

// generateName appends five random characters without vowels to base, as Kubernetes does. It retries collisions.
func (b *batch) generateName(key api.Key, base string) string {
	const letters = "bcdfghjklmnpqrstvwxz2456789"
	const tries = 8
	for range tries {
		// A UID starts and ends with random hexadecimal digits. One from each end makes a random byte.
		uid := b.work.NewUID()
		head, tail := uid[:5], uid[len(uid)-5:]
		suffix := make([]byte, 5)
		for i := range suffix {
			random := hexValue(tail[i])<<4 | hexValue(head[i])
			suffix[i] = letters[random%len(letters)]
		}
		key.Name = api.GeneratedName(base, string(suffix))
		if prev, err := b.current(key); err == nil && prev.object == nil {
			break
		}
	}
	return key.Name // if every try collided, the creation fails with AlreadyExists
}

func hexValue(c byte) int {
	if c >= 'a' {
		return int(c-'a') + 10
	}
	return int(c - '0')
}
