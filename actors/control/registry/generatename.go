package registry

import (
	"github.com/troupe-sh/troupe/api"
)

// generateName appends five random characters without vowels to base, as Kubernetes does. It retries collisions.
func (b *batch) generateName(key api.Key, base string) string {
	const letters = "bcdfghjklmnpqrstvwxz2456789"
	const tries = 8
	for range tries {
		uid := b.work.NewUID()
		suffix := []byte(uid[len(uid)-5:]) // random hexadecimal digits
		for i, c := range []byte(uid[:5]) {
			suffix[i] = letters[(hexValue(suffix[i])<<4|hexValue(c))%len(letters)]
		}
		key.Name = api.GeneratedName(base, string(suffix))
		if prev, err := b.current(key); err == nil && prev.object == nil {
			break
		}
	}
	return key.Name
}

func hexValue(c byte) int {
	if c >= 'a' {
		return int(c-'a') + 10
	}
	return int(c - '0')
}
