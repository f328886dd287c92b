package registry

import (
	"github.com/troupe-sh/troupe/api"
)

// name completes a generateName as Kubernetes does: five characters without vowels.
func (b *batch) name(key api.Key, base string) string {
	const letters = "bcdfghjklmnpqrstvwxz2456789"
	const tries = 8
	for range tries {
		uid := b.work.NewUID()
		suffix := []byte(uid[len(uid)-5:]) // random hexadecimal digits
		for i, c := range []byte(uid[:5]) {
			suffix[i] = letters[(hex(suffix[i])<<4|hex(c))%len(letters)]
		}
		key.Name = api.GeneratedName(base, string(suffix))
		if was, err := b.current(key); err == nil && was.object == nil {
			break
		}
	}
	return key.Name
}

func hex(c byte) int {
	if c >= 'a' {
		return int(c-'a') + 10
	}
	return int(c - '0')
}
