package main

import (
	"archive/tar"
	"bufio"
	"bytes"
	"crypto/sha256"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// excludedPaths are omitted from the images, because no program reads them.
var excludedPaths = []string{"usr/share/doc/", "usr/share/man/", "usr/share/locale/", "usr/share/lintian/", "usr/share/info/", "usr/share/bash-completion/", "usr/share/bug/", "usr/lib/systemd/", "usr/share/menu/", "usr/share/common-licenses/", "etc/init.d/", "etc/default/", "etc/logrotate.d/"}

// optionalPlugins are left out too. They are unused, and load libraries that are very large
// or that their packages only recommend.
var optionalPlugins = []string{"q_atm.so", "llvmjit.so"}

// isExcluded reports whether images omit the file name. glibc's character set converters are omitted too,
// because they load libraries from their own directory, where addLibraries does not look.
func isExcluded(name string) bool {
	if slices.Contains(optionalPlugins, path.Base(name)) || strings.Contains(name, "/gconv/") {
		return true
	}
	return slices.ContainsFunc(excludedPaths, func(dir string) bool { return strings.HasPrefix(name+"/", dir) })
}

// debian returns the packages' files, plus the libraries that they need and that the lower layers in below lack.
func debian(cache string, packages []string, below tree) (tree, error) {
	debs, err := fetch(cache, packages)
	if err != nil {
		return nil, err
	}
	out, pool := tree{}, tree{}
	for _, deb := range debs {
		name, _, _ := strings.Cut(filepath.Base(deb), "_")
		into := pool
		if matchesAny(packages, name) {
			into = out
		}
		if err := unpack(deb, into); err != nil {
			return nil, fmt.Errorf("unpack %s: %w", deb, err)
		}
	}
	return out, addLibraries(out, below, pool)
}

// isPattern reports whether name is a glob. A glob such as perl-modules-* selects a dependency of the other
// packages whose name contains a version.
func isPattern(name string) bool { return strings.Contains(name, "*") }

// matchesAny reports whether name matches one of the package names or patterns.
func matchesAny(packages []string, name string) bool {
	return slices.ContainsFunc(packages, func(p string) bool {
		is, _ := path.Match(p, name)
		return is
	})
}

// distribution identifies the source of packages. Cache keys include it, because the programs of
// one release do not run with the libraries of another.
var distribution = sync.OnceValue(func() string {
	text, _ := os.ReadFile("/etc/os-release") // optional
	return string(text) + os.Getenv("APT_CONFIG")
})

// fetch returns the archives of the packages and of the libraries that they depend on.
// It downloads them unless the cache has them.
func fetch(cache string, packages []string) ([]string, error) {
	dir := filepath.Join(cache, fmt.Sprintf("%.8x", sha256.Sum256([]byte(distribution()+strings.Join(packages, " ")))))
	if _, err := os.Stat(dir); err != nil && download(dir, packages) != nil {
		// The package lists may be missing, or name versions that the mirror has removed.
		_, updateErr := exec.Command("apt-get", "-qq", "update").Output()
		if err := download(dir, packages); err != nil {
			if updateErr != nil {
				err = errors.Join(err, commandError(updateErr, "apt-get", []string{"update"}))
			}
			return nil, err
		}
	}
	return filepath.Glob(filepath.Join(dir, "*.deb"))
}

// download creates dir with the archives of the packages and their libraries.
func download(dir string, packages []string) error {
	cache := filepath.Dir(dir)
	args := append([]string{
		"depends", "--recurse", "--no-recommends", "--no-suggests", "--no-conflicts",
		"--no-breaks", "--no-replaces", "--no-enhances",
	}, slices.DeleteFunc(slices.Clone(packages), isPattern)...)
	all, err := exec.Command("apt-cache", args...).Output()
	if err != nil {
		return commandError(err, "apt-cache", args)
	}
	wanted := slices.DeleteFunc(slices.Clone(packages), isPattern)
	for s := bufio.NewScanner(bytes.NewReader(all)); s.Scan(); {
		n := s.Text()
		isLibrary := strings.HasPrefix(n, "lib") || strings.HasPrefix(n, "zlib")
		if (isLibrary || matchesAny(packages, n)) && !slices.Contains(wanted, n) {
			wanted = append(wanted, n)
		}
	}
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return err
	}
	part, err := os.MkdirTemp(cache, "part")
	if err != nil {
		return err
	}
	defer os.RemoveAll(part)
	get := exec.Command("apt-get", append([]string{"-qq", "-o", "APT::Sandbox::User=root", "download"}, wanted...)...)
	get.Dir = part
	var stderr bytes.Buffer
	get.Stderr = &stderr
	if err := get.Run(); err != nil {
		return fmt.Errorf("apt-get download %s: %w: %scheck apt's sources and the network", strings.Join(packages, " "), err, stderr.String())
	}
	if err := os.Rename(part, dir); err != nil && !errors.Is(err, os.ErrExist) { // another checkout was faster
		return err
	}
	return nil
}

func commandError(err error, name string, args []string) error {
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(exit.Stderr))
	}
	return fmt.Errorf("%s %s: %w", name, strings.Join(args, " "), err)
}

// unpack adds a package's files to t in Debian's merged-/usr layout, where /bin, /sbin and /lib are symlinks.
func unpack(deb string, t tree) error {
	b, err := exec.Command("dpkg-deb", "--fsys-tarfile", deb).Output()
	if err != nil {
		return commandError(err, "dpkg-deb", []string{deb})
	}
	r := tar.NewReader(bytes.NewReader(b))
	for {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		name := inUsr(h.Name)
		if name == "" || isExcluded(name) {
			continue
		}
		e := entry{mode: h.Mode & 0o7777}
		switch h.Typeflag {
		case tar.TypeDir:
			e.dir = true
		case tar.TypeSymlink:
			e.link = h.Linkname
		case tar.TypeLink:
			e = t[inUsr(h.Linkname)]
		case tar.TypeReg:
			if e.body, err = io.ReadAll(r); err != nil {
				return err
			}
		default:
			return fmt.Errorf("%s: a file of type %c", h.Name, h.Typeflag)
		}
		t[name] = e
	}
}

// inUsr returns a path in the merged-/usr layout, without its leading slash.
func inUsr(name string) string {
	name = strings.TrimPrefix(path.Clean("/"+name), "/")
	first, _, _ := strings.Cut(name, "/")
	if slices.Contains([]string{"bin", "sbin", "lib", "lib64"}, first) {
		if first == name {
			return "" // the directory itself is a symlink
		}
		return "usr/" + name
	}
	return name
}

// addLibraries copies the shared libraries that t's programs need from pool to t, unless below has them.
func addLibraries(t, below, pool tree) error {
	var todo []string
	for name, e := range t {
		if e.body != nil {
			todo = append(todo, name)
		}
	}
	slices.Sort(todo)
	for len(todo) > 0 {
		name := todo[0]
		todo = todo[1:]
		f, err := elf.NewFile(bytes.NewReader(t[name].body))
		if err != nil {
			continue // not an ELF file
		}
		needs, err := f.ImportedLibraries()
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		for _, p := range f.Progs {
			if p.Type == elf.PT_INTERP {
				b, err := io.ReadAll(p.Open())
				if err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
				needs = append(needs, string(bytes.TrimRight(b, "\x00")))
			}
		}
		for _, need := range needs {
			if below.library(need) != "" || t.library(need) != "" {
				continue
			}
			lib := pool.library(need)
			if lib == "" {
				return fmt.Errorf("%s needs %s, which no package that it depends on has", name, need)
			}
			for { // follow the chain of symlinks
				e := pool[lib]
				t[lib] = e
				if e.link == "" {
					todo = append(todo, lib)
					break
				}
				if strings.HasPrefix(e.link, "/") {
					lib = inUsr(e.link)
				} else {
					lib = inUsr(path.Join(path.Dir(lib), e.link))
				}
				if _, ok := pool[lib]; !ok {
					return fmt.Errorf("%s needs %s, which links to %s: no package has it", name, need, lib)
				}
			}
		}
	}
	return nil
}

// library finds a library by name, or the program loader by its path.
func (t tree) library(name string) string {
	if strings.HasPrefix(name, "/") {
		if name = inUsr(name); t.has(name) {
			return name
		}
		return ""
	}
	var found string
	for p := range t {
		matches := path.Base(p) == name && strings.HasPrefix(p, "usr/lib") && strings.Count(p, "/") <= 3
		if matches && (found == "" || p < found) {
			found = p
		}
	}
	return found
}

func (t tree) has(name string) bool {
	_, ok := t[name]
	return ok
}
