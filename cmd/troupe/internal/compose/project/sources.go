package project

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
)

// references is a loader of remote files that accepts none. It is compose-go's only report of the paths in all
// levels of "include" and "extends".
type references struct{ paths []string }

func (r *references) Accept(path string) bool {
	r.paths = append(r.paths, path)
	return false
}

func (*references) Load(context.Context, string) (string, error) { return "", errors.ErrUnsupported }
func (*references) Dir(string) string                            { return "" }

// resolve returns the Compose files, and those that they refer to. A reference is relative to an unknown one of them.
func (r *references) resolve(workingDir string, composeFiles []string) (all []string) {
	directories := []string{workingDir}
	add := func(file string) {
		if isFile(file) && !slices.Contains(all, file) {
			all = append(all, file)
			if !slices.Contains(directories, filepath.Dir(file)) {
				directories = append(directories, filepath.Dir(file))
			}
		}
	}
	for _, file := range composeFiles {
		add(file)
	}
	for _, path := range r.paths { // a file is reported before those that it refers to
		if filepath.IsAbs(path) {
			add(filepath.Clean(path))
			continue
		}
		for _, directory := range directories {
			add(filepath.Join(directory, path))
		}
	}
	return all
}

// recordSources sets Sources and Inputs. Call it before the services' env files are discarded.
func (p *Project) recordSources(referenced *references, envFiles []string) {
	p.Sources = referenced.resolve(p.WorkingDir, p.ComposeFiles)
	var inputs []string
	for _, file := range p.Sources {
		inputs = append(inputs, filepath.Join(filepath.Dir(file), ".env")) // that of an included file
	}
	for _, file := range envFiles {
		if file, err := filepath.Abs(file); err == nil && isFile(file) {
			p.Sources = append(p.Sources, file)
		}
	}
	for _, service := range p.AllServices() {
		inputs = append(inputs, service.LabelFiles...)
		for _, file := range service.EnvFiles {
			inputs = append(inputs, file.Path)
		}
	}
	for _, secret := range p.Secrets {
		inputs = append(inputs, secret.File)
	}
	for _, config := range p.Configs {
		inputs = append(inputs, config.File)
	}
	p.Inputs = slices.DeleteFunc(inputs, func(file string) bool { return !isFile(file) })
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && filepath.IsAbs(path)
}
