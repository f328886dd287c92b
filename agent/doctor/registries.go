package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker/config"

	"github.com/troupe-sh/troupe/runtime/registries"
)

// portSuffix matches containerd's other spelling of ":PORT" in the name of a registry's directory.
var portSuffix = regexp.MustCompile(`_(\d+)_$`)

// registrySettings checks the hosts.toml files, and that a registry with a login has one for each mirror.
func registrySettings(ctx context.Context, e *examination) Finding {
	configured, err := configuredRegistries(e)
	if err != nil {
		return unknown(err)
	}
	if len(configured) == 0 {
		return ok("no registry has custom settings")
	}
	logins, err := readLoginHosts(e)
	if err != nil {
		return unknown(err)
	}
	var invalid, withoutLogin []string
	for _, registry := range slices.Concat(configured, logins) { // the directory _default applies to the latter
		settings, err := registries.Load(ctx, e.CertsDir, registry, config.HostOptions{})
		if errors.Is(probeError(err), ErrNotRoot) {
			return unknown(ErrNotRoot)
		}
		if err := cmp.Or(err, settings.Ignored); err != nil {
			invalid = append(invalid, err.Error())
		}
		for _, host := range settings.Hosts {
			if logins.include(registry) && !logins.include(host.Host) {
				withoutLogin = append(withoutLogin, fmt.Sprintf("%s has a login, but its mirror %s has none", registry, host.Host))
			}
		}
	}
	join := func(problems []string) string {
		slices.Sort(problems)
		return strings.Join(slices.Compact(problems), "; ")
	}
	switch {
	case len(invalid) > 0:
		return warn(join(invalid), "correct the file; the next pull reads it again")
	case len(withoutLogin) > 0:
		return warn(join(withoutLogin), "if the mirror requires a login, add an entry for it to the registryAuth file "+e.RegistryAuth+", and reload the agent")
	}
	return ok("the settings in " + e.CertsDir + " are valid")
}

// configuredRegistries returns the registries that have files in CertsDir.
func configuredRegistries(e *examination) (all []string, _ error) {
	names, err := e.ReadDir(e.CertsDir)
	if err != nil && !errors.Is(err, ErrNotFound) {
		return nil, err
	}
	for _, name := range names {
		files, err := e.ReadDir(filepath.Join(e.CertsDir, name))
		if errors.Is(err, ErrNotRoot) {
			return nil, err
		}
		if len(files) > 0 {
			all = append(all, portSuffix.ReplaceAllString(name, ":$1"))
		}
	}
	return all, nil
}

// loginHosts are the hosts in the registryAuth file. They can contain wildcards.
type loginHosts []string

func readLoginHosts(e *examination) (hosts loginHosts, _ error) {
	if e.RegistryAuth == "" {
		return nil, nil
	}
	var file struct{ Auths map[string]struct{} }
	text, err := e.ReadFile(e.RegistryAuth)
	if err == nil {
		err = json.Unmarshal([]byte(text), &file)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", e.RegistryAuth, err)
	}
	for entry := range file.Auths {
		entry = strings.TrimPrefix(entry, "https://")
		entry = strings.TrimPrefix(entry, "http://")
		host, _, _ := strings.Cut(entry, "/")
		hosts = append(hosts, registries.Canonical(host))
	}
	return hosts, nil
}

func (l loginHosts) include(host string) bool {
	host = registries.Canonical(host)
	return slices.ContainsFunc(l, func(pattern string) bool {
		matches, _ := path.Match(pattern, host)
		return matches || pattern == host // an IPv6 address is no valid pattern
	})
}
