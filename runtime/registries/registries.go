// Package registries reads the hosts.toml files that specify how a node reaches image registries and their mirrors.
package registries

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/log"
	"github.com/sirupsen/logrus"
)

// Settings are those of one registry.
type Settings struct {
	File  string                // the path of its hosts.toml, which need not exist
	Hosts []docker.RegistryHost // in the order in which a pull tries them
	// Ignored is why File has no effect. As in containerd, an invalid file does not prevent pulls.
	Ignored error
}

// Load reads a registry's settings from certsDir.
func Load(ctx context.Context, certsDir, registry string, options config.HostOptions) (Settings, error) {
	options.HostDir = config.HostDirFromRoot(certsDir)
	dir, err := options.HostDir(registry)
	if err != nil {
		dir = filepath.Join(certsDir, registry)
	}
	s := Settings{File: filepath.Join(dir, "hosts.toml")}

	var logged loggedError
	logger := logrus.New()
	logger.SetOutput(io.Discard)
	logger.AddHook(&logged)
	s.Hosts, err = config.ConfigureHosts(log.WithLogger(ctx, logrus.NewEntry(logger)), options)(registry)
	if err != nil {
		return s, fmt.Errorf("invalid registry settings in %s: %w", dir, err)
	}
	if logged.err != nil {
		s.Ignored = fmt.Errorf("%s is invalid and ignored: %w", s.File, withLine(logged.err))
	}
	return s, nil
}

func withLine(err error) error {
	var syntax interface{ Position() (line, column int) }
	if !errors.As(err, &syntax) {
		return err
	}
	line, _ := syntax.Position()
	return fmt.Errorf("line %d: %w", line, err)
}

// loggedError catches containerd's only report of an invalid hosts.toml.
type loggedError struct{ err error }

// Levels implements [logrus.Hook].
func (*loggedError) Levels() []logrus.Level { return []logrus.Level{logrus.ErrorLevel} }

// Fire implements [logrus.Hook].
func (l *loggedError) Fire(entry *logrus.Entry) error {
	l.err, _ = entry.Data[logrus.ErrorKey].(error)
	return nil
}

// IsMirror reports whether host is not the registry itself.
func IsMirror(host, registry string) bool { return Canonical(host) != Canonical(registry) }

// Canonical returns the same name for all spellings of a registry's host.
func Canonical(host string) string {
	host = strings.ToLower(host)
	host = strings.TrimSuffix(host, ":443")
	host = strings.TrimSuffix(host, ":80")
	if host == "registry-1.docker.io" || host == "index.docker.io" {
		return "docker.io"
	}
	return host
}
