package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/distribution/reference"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/image"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

// build is one run of Docker or Podman.
type build struct {
	convert.Build // with a Platform
	engine        string
}

// planBuilds returns the builds of the images that the cluster lacks, or of all with --build.
func (u *up) planBuilds(ctx context.Context) (builds []build, err error) {
	if len(u.plan.Builds) == 0 || u.noBuild {
		return nil, nil
	}
	cluster, pushErr := u.client.ClusterImages(ctx) // also checks the permission to push
	engine, engineErr := findEngine()
	seen := sets.New[string]()
	for _, b := range u.plan.Builds {
		forced := u.build || b.Always
		if seen.Has(b.Image) || !forced && len(imageIDs(cluster, b.Image)) > 0 {
			continue
		}
		seen.Insert(b.Image)
		for _, name := range (build{b, engine}).ignoredKeys() {
			u.warn("service %q: build.%s: ignored; the cluster's image does not depend on it", b.Service, name)
		}
		// Published files often have both keys, and are saved without the source code.
		canPull := !forced && u.file.Services[b.Service].Image != ""
		switch obstacle := cmp.Or(pushErr, checkSource(b.Config), engineErr); {
		case obstacle != nil && canPull:
			u.warn("service %q: %s is pulled instead of built: %v", b.Service, b.Image, obstacle)
		case obstacle != nil:
			err = errors.Join(err, fmt.Errorf("service %q: build: %w", b.Service, obstacle))
		case b.Platform != "":
			builds = append(builds, build{b, engine})
		default:
			for _, architecture := range cluster.Architectures {
				b.Platform = "linux/" + architecture
				builds = append(builds, build{b, engine})
			}
		}
	}
	return builds, err
}

// usesCaches is false for Podman, which takes only a repository as a cache, without a tag or a type.
func (b build) usesCaches() bool { return b.engine != "podman" }

// ignoredKeys lists the keys of the "build" section that [build.command] does not pass on.
func (b build) ignoredKeys() []string {
	c := b.Config
	ignored := map[string]bool{
		"platforms":  len(c.Platforms) > 0, // the nodes decide
		"isolation":  c.Isolation != "",    // for Windows containers
		"provenance": c.Provenance != "",   // a push drops attestations
		"sbom":       c.SBOM != "",
		"cache_from": len(c.CacheFrom) > 0 && !b.usesCaches(),
		"cache_to":   len(c.CacheTo) > 0 && !b.usesCaches(),
	}
	return filter(sets.List(sets.KeySet(ignored)), func(name string) bool { return ignored[name] })
}

func findEngine() (string, error) {
	for _, engine := range []string{"docker", "podman"} {
		if _, err := exec.LookPath(engine); err == nil {
			return engine, nil
		}
	}
	return "", errors.New(`neither docker nor podman is in PATH: install one of them, or build the image elsewhere and use "troupe image push"`)
}

// dockerfile returns the argument of --file. The engines resolve it in the context only if that is a URL.
func dockerfile(c types.BuildConfig) string {
	switch name := cmp.Or(c.Dockerfile, "Dockerfile"); {
	case c.DockerfileInline != "":
		return "-"
	case filepath.IsAbs(c.Context) && !filepath.IsAbs(name):
		return filepath.Join(c.Context, name)
	default:
		return name
	}
}

func checkSource(c types.BuildConfig) error {
	for _, source := range c.AdditionalContexts {
		if strings.HasPrefix(source, types.ServicePrefix) {
			return fmt.Errorf("additional_contexts: %s is not supported: build that image first, and use docker-image://NAME", source)
		}
	}
	if file := dockerfile(c); filepath.IsAbs(file) {
		_, err := os.Stat(file)
		return err
	}
	return nil
}

// imageIDs returns the IDs that a name has in the cluster, one for each architecture.
func imageIDs(cluster *messages.ClusterImageList, name string) (ids []string) {
	full, err := reference.ParseDockerRef(name)
	if err != nil {
		return nil
	}
	for _, i := range cluster.GetImages() {
		if i.Name == full.String() {
			ids = append(ids, i.Id)
		}
	}
	slices.Sort(ids)
	return ids
}

// buildImages builds and pushes images.
func (u *up) buildImages(ctx context.Context, builds []build) error {
	for _, b := range builds {
		u.report("%s: building %s for %s", b.Service, b.Image, b.Platform)
		cmd := b.command(ctx, u.file.Project)
		cmd.Stdout = safetext.Unwrap(u.ErrOut) // the engine draws its own progress
		cmd.Stderr = cmd.Stdout
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("service %q: %s build: %w", b.Service, b.engine, err)
		}
		if err := image.Push(ctx, u.client, u.IOStreams, b.engine, b.Image); err != nil {
			return fmt.Errorf("service %q: push %s: %w", b.Service, b.Image, err)
		}
	}
	return nil
}

// builtImageIDs returns the cluster's IDs of each image that has a "build" section.
func (u *up) builtImageIDs(ctx context.Context) (map[string][]string, error) {
	ids := map[string][]string{}
	if len(u.withDependencies.Builds) == 0 {
		return ids, nil
	}
	cluster, err := u.client.ClusterImages(ctx)
	for _, b := range u.withDependencies.Builds {
		ids[b.Image] = imageIDs(cluster, b.Image)
	}
	return ids, ignoreForbidden(err)
}

// command returns the engine's command line for the service's "build" section.
func (b build) command(ctx context.Context, p *types.Project) *exec.Cmd {
	c := b.Config
	cmd := exec.CommandContext(ctx, b.engine, "build")
	cmd.Stdin = strings.NewReader(c.DockerfileInline)
	cmd.Env = append(os.Environ(),
		"BUILDX_NO_DEFAULT_ATTESTATIONS=1", // a push would drop them
		"BUILDAH_FORMAT=docker",            // Podman's default format has no HEALTHCHECK or SHELL
	)
	add := func(flag string, values ...string) {
		for _, value := range values {
			if value != "" {
				cmd.Args = append(cmd.Args, "--"+flag+"="+value)
			}
		}
	}
	add("tag", b.Image)
	add("tag", c.Tags...)
	add("platform", b.Platform)
	add("file", dockerfile(c))
	add("target", c.Target)
	add("network", c.Network)
	add("allow", c.Entitlements...)
	if b.usesCaches() {
		add("cache-from", c.CacheFrom...)
		add("cache-to", c.CacheTo...)
	}
	add("no-cache-filter", c.NoCacheFilter...)
	add("build-arg", c.Args.ToMapping().Values()...)
	add("label", types.Mapping(c.Labels).Values()...)
	add("build-context", c.AdditionalContexts.Values()...)
	add("add-host", c.ExtraHosts.AsList(":")...)
	if c.NoCache {
		add("no-cache", "true")
	}
	if c.Pull {
		add("pull", "true")
	}
	if c.Privileged {
		add("allow", "security.insecure")
	}
	if c.ShmSize > 0 {
		add("shm-size", strconv.FormatInt(int64(c.ShmSize), 10))
	}
	for name, limit := range c.Ulimits {
		add("ulimit", fmt.Sprintf("%s=%d:%d", name, cmp.Or(limit.Single, limit.Soft), cmp.Or(limit.Single, limit.Hard)))
	}
	for _, k := range c.SSH {
		add("ssh", strings.TrimSuffix(k.ID+"="+k.Path, "="))
	}
	for _, s := range c.Secrets {
		source := "src=" + p.Secrets[s.Source].File
		if variable := p.Secrets[s.Source].Environment; variable != "" {
			source = "env=" + variable
			cmd.Env = append(cmd.Env, variable+"="+p.Environment[variable]) // it can come from .env
		}
		add("secret", "id="+cmp.Or(s.Target, s.Source)+","+source)
	}
	cmd.Args = append(cmd.Args, "--", c.Context)
	return cmd
}
