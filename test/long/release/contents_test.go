//go:build dist

package release

import (
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/repo"
)

const licencesFile = "THIRD_PARTY_LICENSES"

var (
	checkout = repo.Path(".")
	dist     = repo.Path("dist")
)

// try runs a bash script in dir, and returns its standard output.
func try(dir, script string, args ...string) (string, error) {
	c := exec.Command("bash", append([]string{"-euo", "pipefail", "-c", script, "bash"}, args...)...)
	var stderr strings.Builder
	c.Dir, c.Stderr = dir, &stderr
	out, err := c.Output()
	if err != nil {
		return "", fmt.Errorf("%w: %s%s", err, out, &stderr)
	}
	return string(out), nil
}

func shell(t *testing.T, dir, script string, args ...string) string {
	t.Helper()
	out, err := try(dir, script, args...)
	if err != nil {
		t.Fatalf("%s: %v", script, err)
	}
	return out
}

func read(t *testing.T, file string) string {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func checksum(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// artefacts returns the names in dist that match the shell patterns.
func artefacts(t *testing.T, patterns string) []string {
	t.Helper()
	return strings.Fields(shell(t, dist, "shopt -s nullglob; echo "+patterns))
}

// The test inspects the release in dist. Every module in a program's Go build information must be in the archive's
// licence file and in its SBOM. The deb, the rpm and the container image must have the same licence file.
func TestDistLicencesAndSBOM(t *testing.T) {
	archives := artefacts(t, "*.tar.gz *.zip")
	if len(archives) == 0 {
		t.Fatal(`dist has no archive: run "make dist-check"`)
	}
	for _, archive := range archives {
		name := strings.TrimSuffix(strings.TrimSuffix(archive, ".tar.gz"), ".zip")
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			shell(t, dist, `case $1 in *.zip) unzip -q "$1" -d "$2" ;; *) tar -xf "$1" -C "$2" ;; esac`, archive, dir)
			programs := map[string]*buildinfo.BuildInfo{}
			for file := range strings.FieldsSeq(shell(t, dir, "ls */bin")) {
				file = filepath.Join(dir, name, "bin", file)
				info, err := buildinfo.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				programs[file] = info
			}
			licences := shell(t, dir, `find . -name "$1" -exec cat {} +`, licencesFile)
			checkLicences(t, licences, programs)
			checkSBOM(t, filepath.Join(dist, name+".cdx.json"), programs)
			if _, arch, forLinux := strings.Cut(name, "_linux_"); forLinux {
				checkPackagesAndImage(t, arch, licences)
			}
		})
	}
}

func checkLicences(t *testing.T, licences string, programs map[string]*buildinfo.BuildInfo) {
	var modules []string
	for _, info := range programs {
		for _, m := range info.Deps {
			modules = append(modules, m.Path)
			if !strings.Contains(licences, "\n"+m.Path+"@"+m.Version+": ") {
				t.Errorf("%s lacks %s@%s", licencesFile, m.Path, m.Version)
			}
		}
	}
	if !strings.Contains(licences, "\nGo: LICENSE\n") {
		t.Errorf("%s lacks Go", licencesFile)
	}
	files := shell(t, checkout, `go list -m -f '{{.Dir}}' "$@" | sort -u | xargs -I@ find @ -maxdepth 1 -type f \( -name 'LICENSE*' -o -name 'NOTICE*' \)`, modules...)
	for file := range strings.SplitSeq(strings.TrimSpace(files), "\n") {
		if !strings.Contains(licences, read(t, file)) {
			t.Errorf("%s lacks the text of %s", licencesFile, file)
		}
	}
}

func checkPackagesAndImage(t *testing.T, arch, licences string) {
	rpmArch := strings.NewReplacer("amd64", "x86_64", "arm64", "aarch64").Replace(arch)
	for pattern, printChecksum := range map[string]string{
		"*_" + arch + ".deb":    `dpkg-deb --fsys-tarfile "$1" | tar -xO "./usr/share/doc/troupe/$2" | sha256sum`,
		"*." + rpmArch + ".rpm": `rpm -qp --dump "$1" | grep "^/usr/share/doc/troupe/$2 "`,
		"*_" + arch + ".tar": `layer=$(tar -xOf "$1" manifest.json | jq -r '.[0].Layers[-1]')
tar -xOf "$1" "$layer" | gzip -cdf | tar -xO "./usr/local/share/doc/troupe/$2" | sha256sum`,
	} {
		for _, file := range artefacts(t, pattern) {
			if !strings.Contains(shell(t, dist, printChecksum, file, licencesFile), checksum(licences)) {
				t.Errorf("%s in %s differs from the archive's", licencesFile, file)
			}
		}
	}
}

func checkSBOM(t *testing.T, file string, programs map[string]*buildinfo.BuildInfo) {
	type component struct {
		Ref           string `json:"bom-ref"`
		Name, Version string
		Hashes        []struct{ Content string }
	}
	var bom struct {
		BOMFormat    string
		Components   []component
		Dependencies []struct {
			Ref       string
			DependsOn []string
		}
	}
	if err := json.Unmarshal([]byte(read(t, file)), &bom); err != nil || bom.BOMFormat != "CycloneDX" {
		t.Fatalf("%s is not a CycloneDX document: %v", file, err)
	}
	components, modules := map[string]component{}, map[string][]string{}
	for _, c := range bom.Components {
		components[c.Ref] = c
	}
	for _, d := range bom.Dependencies {
		for _, ref := range d.DependsOn {
			modules[d.Ref] = append(modules[d.Ref], components[ref].Name+"@"+components[ref].Version)
		}
	}
	for program, info := range programs {
		ref := "bin/" + filepath.Base(program)
		if hashes := components[ref].Hashes; len(hashes) != 1 || hashes[0].Content != checksum(read(t, program)) {
			t.Errorf("the SBOM has the wrong checksums %v for %s", hashes, ref)
		}
		want := []string{strings.Replace(info.GoVersion, "go", "stdlib@v", 1)}
		for _, m := range info.Deps {
			want = append(want, m.Path+"@"+m.Version)
		}
		if !slices.Equal(modules[ref], want) {
			t.Errorf("the SBOM lists %q for %s, want %q", modules[ref], ref, want)
		}
	}
}
