package cni

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/utils"
	"github.com/containernetworking/cni/pkg/version"
)

const maxConfigSize = 1 << 20

// List is a validated CNI network configuration list.
type List struct {
	Version string            `json:"cniVersion,omitempty"`
	Name    string            `json:"name"`
	Plugins []json.RawMessage `json:"plugins"`
	File    string            `json:"-"` // from which it was loaded, if any
}

// ErrNoConfiguration means that a directory has no configuration file.
var ErrNoConfiguration = errors.New("no CNI configuration")

// Files returns the configuration files of a directory in lexical order.
func Files(dir string) ([]string, error) {
	files, err := libcni.ConfFiles(dir, []string{".conf", ".conflist", ".json"})
	if err != nil {
		return nil, fmt.Errorf("read the CNI configuration directory: %w", err)
	}
	slices.Sort(files)
	return files, nil
}

// LoadFirst reads the first configuration of a directory in lexical order. Like containerd, it fails if that
// file is invalid, instead of using another network.
func LoadFirst(dir string) (List, error) {
	files, err := Files(dir)
	switch {
	case err != nil:
		return List{}, err
	case len(files) == 0:
		return List{}, fmt.Errorf("%w in %s: install a network plugin such as Flannel, or check --cni-conf-dir", ErrNoConfiguration, dir)
	}
	l, err := Load(files[0])
	if err == nil && l.IsLoopback() {
		return List{}, fmt.Errorf("CNI configuration %s sorts first, and its loopback plugin gives pods no address: delete the file, which Troupe does not need", l.File)
	}
	return l, err
}

// LoadChain reads a configuration whose plugins run after an interface exists.
func LoadChain(file string) (List, error) {
	l, err := Load(file)
	if err != nil {
		return List{}, err
	}
	if chains, _ := version.GreaterThanOrEqualTo(l.Version, "0.3.0"); !chains {
		return List{}, fmt.Errorf("CNI configuration %s: cniVersion %q has no chained plugins: use 0.3.0 or later", file, l.Version)
	}
	return l, nil
}

// Load reads a configuration or a configuration list from a file.
func Load(file string) (List, error) {
	l, err := load(file)
	if err != nil {
		return List{}, fmt.Errorf("CNI configuration %s: %w", file, err)
	}
	l.File = file
	return l, nil
}

func load(file string) (List, error) {
	switch info, err := os.Stat(file); {
	case err != nil:
		return List{}, errors.Unwrap(err) // without the path, which Load adds
	case !info.Mode().IsRegular() || info.Size() > maxConfigSize:
		return List{}, errors.New("not a regular file of at most 1 MiB")
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return List{}, errors.Unwrap(err)
	}
	return parse(text, filepath.Dir(file))
}

// Parse parses a configuration or a configuration list.
func Parse(text []byte) (List, error) { return parse(text, "") }

// parse also adds the plugins in the list's subdirectory of dir, unless dir is empty.
func parse(text []byte, dir string) (List, error) {
	text = bytes.TrimPrefix(text, []byte("\ufeff")) // the byte order mark
	fields, err := parseObject(text)
	if err != nil {
		return List{}, err
	}
	var list *libcni.NetworkConfigList
	single := fields["type"] != nil && fields["plugins"] == nil
	if single {
		var plugin *libcni.PluginConfig
		if plugin, err = libcni.NetworkPluginConfFromBytes(text); err == nil {
			list = &libcni.NetworkConfigList{Name: plugin.Network.Name, CNIVersion: plugin.Network.CNIVersion, Plugins: []*libcni.PluginConfig{plugin}}
		}
	} else {
		list, err = libcni.NetworkConfFromBytes(text)
	}
	if err != nil {
		return List{}, err
	}
	if utils.ValidateNetworkName(list.Name) != nil {
		return List{}, fmt.Errorf(`the network's "name" is %q: use letters, digits, "-", "_" and "."`, list.Name)
	}
	if !single && dir != "" && !list.LoadOnlyInlinedPlugins {
		more, err := libcni.NetworkPluginConfsFromFiles(dir, list.Name)
		if err != nil {
			return List{}, err
		}
		list.Plugins = append(list.Plugins, more...)
	}
	if supported := version.All.SupportedVersions(); list.CNIVersion != "" && !slices.Contains(supported, list.CNIVersion) {
		return List{}, fmt.Errorf("cniVersion %q is not supported: use one of %s", list.CNIVersion, strings.Join(supported, ", "))
	}
	if len(list.Plugins) == 0 {
		return List{}, errors.New(`it names no plugin: add "type" or "plugins"`)
	}
	l := List{Version: list.CNIVersion, Name: list.Name}
	for _, plugin := range list.Plugins {
		l.Plugins = append(l.Plugins, plugin.Bytes)
	}
	return l, nil
}

// parseObject parses a JSON object, and explains the common ways in which a file is not one.
func parseObject(text []byte) (fields map[string]json.RawMessage, _ error) {
	err := json.Unmarshal(text, &fields)
	syntax, invalid := errors.AsType[*json.SyntaxError](err)
	switch {
	case len(bytes.TrimSpace(text)) == 0:
		return nil, errors.New("it is empty")
	case bytes.HasPrefix(text, []byte{0xff, 0xfe}) || bytes.HasPrefix(text, []byte{0xfe, 0xff}):
		return nil, errors.New("it is encoded as UTF-16: save it as UTF-8")
	case invalid && strings.Contains(syntax.Error(), "unexpected end"):
		return nil, errors.New("the JSON is incomplete: the file is truncated or still being written")
	case invalid:
		beforeError := text[:max(syntax.Offset-1, 0)]
		line := 1 + bytes.Count(beforeError, []byte("\n"))
		return nil, fmt.Errorf("invalid JSON in line %d: %w", line, err)
	case err != nil || fields == nil:
		return nil, errors.New("it is not a JSON object")
	}
	return fields, nil
}

func (l List) decode() (*libcni.NetworkConfigList, error) {
	text, err := json.Marshal(l)
	if err != nil {
		return nil, err
	}
	return libcni.NetworkConfFromBytes(text)
}

func (l List) equal(other List) bool {
	a, _ := json.Marshal(l) // it compacts the plugins, which are valid JSON
	b, _ := json.Marshal(other)
	return bytes.Equal(a, b)
}

func (l List) plugins() (all []*libcni.PluginConfig) {
	for _, text := range l.Plugins {
		if plugin, err := libcni.NetworkPluginConfFromBytes(text); err == nil {
			all = append(all, plugin)
		}
	}
	return all
}

// Uses reports whether the list has a plugin of one of the types.
func (l List) Uses(types ...string) bool {
	return slices.ContainsFunc(l.plugins(), func(p *libcni.PluginConfig) bool { return slices.Contains(types, p.Network.Type) })
}

// IsLoopback reports whether the list has no plugin but loopback.
func (l List) IsLoopback() bool {
	return !slices.ContainsFunc(l.plugins(), func(p *libcni.PluginConfig) bool { return p.Network.Type != "loopback" })
}

// IsMultus reports whether the list has Multus, which calls the plugins of other configurations itself.
func (l List) IsMultus() bool { return l.Uses("multus", "multus-shim") }

// Programs returns the names of the list's plugins, with those for IPAM.
func (l List) Programs() (names []string) {
	for _, p := range l.plugins() {
		for _, name := range []string{p.Network.Type, p.Network.IPAM.Type} {
			if name != "" && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// Declares reports whether a plugin of the list has a capability.
func (l List) Declares(capability string) bool {
	return slices.ContainsFunc(l.plugins(), func(p *libcni.PluginConfig) bool { return p.Network.Capabilities[capability] })
}

// After returns a list from [LoadChain] with an existing veth pair as the prevResult of its first plugin.
func (l List) After(v Veth) (List, error) {
	previous, err := v.result().GetAsVersion(l.Version)
	if err != nil {
		return List{}, err
	}
	first, err := libcni.InjectConf(l.plugins()[0], map[string]any{"prevResult": previous})
	if err != nil {
		return List{}, err
	}
	l.Plugins = slices.Concat([]json.RawMessage{first.Bytes}, l.Plugins[1:])
	return l, nil
}
