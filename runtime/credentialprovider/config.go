// Package credentialprovider gets registry credentials from kubelet's credential provider plugins.
//
// Kubernetes' library runs the plugins and caches their responses. It keeps global state, only logs
// its errors, buffers unlimited output, and waits forever for a plugin's child processes. Each
// plugin therefore gets a helper process for the library, when the first image matches it.
package credentialprovider

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	configv1 "k8s.io/kubelet/config/v1"
	"sigs.k8s.io/yaml"
)

// pluginTimeout is kubelet's limit for one run of a plugin.
const pluginTimeout = time.Minute

// Load reads a CredentialProviderConfig file, or a directory of them. It starts no process, and
// leaves the validation of the providers to package helper.
func Load(config, binDir string, log *slog.Logger) (*Providers, error) {
	files, err := configFiles(config)
	if err != nil {
		return nil, err
	}
	if binDir, err = filepath.Abs(binDir); err != nil { // the library would search PATH for a plugin in "."
		return nil, err
	}
	all := &Providers{Timeout: pluginTimeout, log: log}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		var parsed configv1.CredentialProviderConfig // the older versions have a subset of its fields
		if err := yaml.UnmarshalStrict(text, &parsed); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		for _, p := range parsed.Providers {
			if p.TokenAttributes != nil {
				return nil, fmt.Errorf("%s: provider %s: service account tokens for plugins are not supported: remove tokenAttributes, so that the plugin uses the node's identity", file, p.Name)
			}
			all.plugins = append(all.plugins, &plugin{config: p, binDir: binDir, lock: make(chan struct{}, 1)})
		}
	}
	return all, nil
}

func configFiles(path string) (files []string, err error) {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return []string{path}, err
	}
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		if !e.IsDir() && slices.Contains([]string{".json", ".yaml", ".yml"}, filepath.Ext(e.Name())) {
			files = append(files, filepath.Join(path, e.Name()))
		}
	}
	return files, err
}
