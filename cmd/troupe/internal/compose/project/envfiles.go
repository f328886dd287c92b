package project

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"
)

// decodedFormat is the default format of env files, after readText.
const decodedFormat = "decoded"

var registerEnvFormats = sync.OnceFunc(func() {
	dotenv.RegisterFormat(decodedFormat, parseDotEnv)
	dotenv.RegisterFormat("raw", parseRawEnv) // as in Docker Compose
})

// readEnvFiles is [cli.WithDotEnv] for files in any encoding that readText accepts.
func readEnvFiles(o *cli.ProjectOptions) error {
	variables := types.Mapping{}
	lookup := func(name string) (string, bool) {
		if value, ok := o.Environment[name]; ok {
			return value, true
		}
		return variables.Resolve(name)
	}
	for _, path := range o.EnvFiles {
		data, err := os.ReadFile(path)
		if err != nil {
			return fmt.Errorf("read env file: %w", err)
		}
		if err := parseDotEnv(bytes.NewReader(data), path, variables, lookup); err != nil {
			return err
		}
	}
	o.Environment.Merge(variables)
	return nil
}

// readServiceEnvFiles merges each enabled service's env_file into its environment.
func readServiceEnvFiles(p *types.Project) (*types.Project, error) {
	for _, service := range p.AllServices() {
		for i, file := range service.EnvFiles {
			service.EnvFiles[i].Format = cmp.Or(file.Format, decodedFormat)
		}
	}
	const discardEnvFiles = true
	return p.WithServicesEnvironmentResolved(discardEnvFiles)
}

// maxExpansion bounds the bytes that references insert into one env file, in which each line could double the last.
const maxExpansion = 1 << 20

func parseDotEnv(r io.Reader, path string, variables map[string]string, lookup func(string) (string, bool)) error {
	text, err := readText(r)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	inserted := 0
	boundedLookup := func(name string) (string, bool) {
		value, isSet := lookup(name)
		if !isSet {
			value, isSet = variables[name]
		}
		inserted += len(value)
		if inserted > maxExpansion {
			return "", true // a lookup cannot stop the parser
		}
		return value, isSet
	}
	// The parser misreads a name without a value on an unterminated last line.
	err = dotenv.ParseWithFormat(strings.NewReader(text+"\n"), path, variables, boundedLookup, dotenv.DotEnv)
	if inserted > maxExpansion {
		return fmt.Errorf("%s: its variables expand to more than %d MiB: shorten those that refer to others", path, maxExpansion>>20)
	}
	return err
}

// parseRawEnv reads NAME=VALUE lines, in which quotes and dollar signs have no special meaning.
func parseRawEnv(r io.Reader, path string, variables map[string]string, lookup func(string) (string, bool)) error {
	text, err := readText(r)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	for line := range strings.SplitSeq(text, "\n") {
		name, value, isSet := strings.Cut(strings.TrimLeft(line, " \t"), "=")
		if name == "" || strings.HasPrefix(name, "#") {
			continue
		}
		if !isSet {
			value, isSet = lookup(name)
		}
		if isSet {
			variables[name] = value
		}
	}
	return nil
}
