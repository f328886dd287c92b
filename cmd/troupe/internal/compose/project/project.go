// Package project loads a Compose project with compose-go. It finds the same files, variables, profiles and
// project name as Docker Compose.
package project

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
)

// ErrNoFile reports that no Compose file was specified or found.
var ErrNoFile = errors.New("no compose.yaml or docker-compose.yml in this directory or its parents: specify a file with -f")

// Options are Docker Compose's flags. Its COMPOSE_ environment variables provide the defaults.
type Options struct {
	Files     []string // "-" is standard input
	EnvFiles  []string
	Profiles  []string
	Name      string
	Directory string
}

// Project is the result of merging and interpolating the files.
type Project struct {
	*types.Project
	// Keys lists what the files specify. The typed project cannot tell a zero value from an absent key.
	Keys []Key
	// Warnings are compose-go's, for example about unset variables.
	Warnings []string
	// Sources has the absolute paths of all Compose files, and of the env files for their variables. Inputs has the other
	// files that "up" reads.
	Sources, Inputs []string
}

// Load reads a project.
func Load(ctx context.Context, o Options) (*Project, error) {
	registerEnvFormats()
	var p Project
	var err error
	p.Warnings = collectWarnings(func() { err = p.load(ctx, o) })
	if err != nil {
		// An unset variable is often the cause of an invalid value.
		if len(p.Warnings) > 0 {
			err = fmt.Errorf("%w\n%s", err, strings.Join(p.Warnings, "\n"))
		}
		return nil, err
	}
	return &p, nil
}

func (p *Project) load(ctx context.Context, o Options) error {
	if list := os.Getenv("COMPOSE_ENV_FILES"); list != "" && len(o.EnvFiles) == 0 {
		o.EnvFiles = strings.Split(list, ",")
	}
	var referenced references
	options, err := cli.NewProjectOptions(o.Files,
		cli.WithWorkingDirectory(o.Directory),
		cli.WithOsEnv,
		withPWD,
		cli.WithEnvFiles(o.EnvFiles...), readEnvFiles, // the current directory's .env can set COMPOSE_FILE
		cli.WithConfigFileEnv,
		cli.WithDefaultConfigPath,
		cli.WithEnvFiles(o.EnvFiles...), readEnvFiles, // the .env beside the Compose file
		cli.WithDefaultProfiles(o.Profiles...),
		cli.WithName(o.Name),
		cli.WithoutEnvironmentResolution,
		cli.WithResourceLoader(&referenced),
		cli.WithLoadOptions(recordKeys(&p.Keys)),
	)
	if err != nil {
		return err
	}
	if len(options.ConfigPaths) == 0 {
		return ErrNoFile
	}
	if p.Project, err = options.LoadProject(ctx); err != nil {
		return locateError(err, options.ConfigPaths)
	}
	p.recordSources(&referenced, options.EnvFiles)
	p.Project, err = readServiceEnvFiles(p.Project)
	return err
}

// withPWD defines ${PWD}, which sudo and Windows do not.
func withPWD(o *cli.ProjectOptions) (err error) {
	if o.Environment["PWD"] == "" {
		o.Environment["PWD"], err = os.Getwd()
	}
	return err
}
