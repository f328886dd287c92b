package config

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
)

// Values is a configuration as text, by key.
type Values map[string]string

// Values returns the values of all keys.
func (c *Config) Values() Values {
	v := Values{}
	for _, k := range keys(c) {
		v[k.path] = fmt.Sprint(k.value.Interface())
	}
	return v
}

// Read overwrites the values in v with those in file.
func (v Values) Read(file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, &v)
}

// fixedFlags are the settings that existing pods depend on.
var fixedFlags = []string{
	"name", "data-dir", "run-dir", "socket", "containerd", "containerd-namespace", "cgroup-parent",
	"pod-cidr", "service-cidr", "cluster-domain", "kubelet-dir", "pod-network",
}

// Change is a key whose value differs between two configurations.
type Change struct {
	Key, Flag string // Flag is empty if only the file can set the key
	From, To  string
	Fixed     bool // existing pods depend on it, so a restart of the agent cannot apply it
}

// Name is the flag of the key, or the key if it has no flag.
func (c Change) Name() string {
	if c.Flag == "" {
		return c.Key
	}
	return "--" + c.Flag
}

// Changes lists the keys in which next differs from v. A fixed key that next leaves empty
// keeps its value.
func (v Values) Changes(next Values) (changes []Change) {
	for _, k := range keys(&Config{}) {
		c := Change{Key: k.path, Flag: k.flag(), From: v[k.path], To: next[k.path], Fixed: slices.Contains(fixedFlags, k.flag())}
		keepsValue := c.Fixed && c.To == ""
		if c.From != c.To && !keepsValue {
			changes = append(changes, c)
		}
	}
	return changes
}

// IsPath reports whether a flag names a file or a directory, which may be relative.
func IsPath(flag string) bool {
	return flag == "config" || slices.ContainsFunc(keys(&Config{}), func(k key) bool {
		return k.flag() == flag && k.field.Tag.Get("format") == "path"
	})
}
