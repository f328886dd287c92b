//go:build dist

package release

import (
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// shell(t, DIR, SCRIPT, ARGS...) runs a bash script that must succeed, and try returns its error instead
// (contents_test.go). checkout is this repository's root, whose dist directory must already contain a release.

// buildRelease is a script that builds this host's archive and SBOM into dist.
const buildRelease = `TARGETS=linux/` + runtime.GOARCH + ` FORMATS='archive sbom' FROM= deploy/release dist`

// checkReproducible builds the release of a checkout again with another directory, file times, umask, time zone,
// Go settings and untracked files, and compares the results with those in its dist.
func checkReproducible(t *testing.T, source string) {
	t.Helper()
	dir := t.TempDir()
	shell(t, source, `source=$PWD copy="$1/another checkout"
umask 077
git clone -q --shared --no-checkout . "$copy"
git ls-files -coz --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -xmC "$copy" --no-same-permissions --no-same-owner
cd "$copy"
git reset -q
touch untracked
{ go env -changed | tr -d "'"; echo GOAMD64=v2; echo GOARM64=v8.1; } >../go.env
(cd .. && go work init)
export GOENV=$1/go.env GOFLAGS=-tags=other GOEXPERIMENT=nogreenteagc GOFIPS140=latest CGO_ENABLED=1 TZ=XXX-9 TAR_OPTIONS=--format=pax
`+buildRelease+`
for file in dist/*.cdx.json dist/*.tar.gz; do zdiff "$source/$file" "$file"; done`, dir)
}

func TestDistIsReproducible(t *testing.T) { checkReproducible(t, checkout) }

// smallCheckout returns a repository with the release scripts and one program, which prints its version
// and links the module in the directory library.
func smallCheckout(t *testing.T) string {
	t.Helper()
	t.Setenv("VERSION", "")
	t.Setenv("GIT_CONFIG_GLOBAL", filepath.Join(t.TempDir(), "gitconfig"))
	dir := t.TempDir()
	shell(t, checkout, `cp -r --parents .gitignore LICENSE *.md docs/start examples/nginx deploy internal/build/build.go "$1"
language=$(grep '^go ' go.mod)
cd "$1"
mkdir -p cmd/troupe library/copied
echo troupe >deploy/programs.txt
printf '%s\n' 'module github.com/troupe-sh/troupe' "$language" 'require example.com/library v1.0.0' 'replace example.com/library => ./library' >go.mod
echo 'package main; import (_ "example.com/library"; "github.com/troupe-sh/troupe/internal/build"); func main() { print(build.Version()) }' >cmd/troupe/main.go
echo 'module example.com/library' >library/go.mod
echo 'package library' >library/license.go
for file in COPYING NOTICE.txt copied/LICENSE; do echo "text of $file" >library/$file; done
git init -q; git config user.name test; git config user.email test@example.com
git add .; GIT_COMMITTER_DATE=2026-01-02T03:04:05Z git commit -qm first`, dir)
	return dir
}

func TestDistNeedsALicenceForEachModule(t *testing.T) {
	dir := smallCheckout(t)
	licences := shell(t, dir, buildRelease+`; tar -xOf dist/*.tar.gz --wildcards "*/doc/$1"`, licencesFile)
	for _, file := range []string{"COPYING", "NOTICE.txt", "copied/LICENSE"} {
		if !strings.Contains(licences, "text of "+file) {
			t.Errorf("%s lacks the module's %s", licencesFile, file)
		}
	}
	if _, err := try(dir, "rm -r dist library/COPYING; "+buildRelease); err == nil || !strings.Contains(err.Error(), "library has no licence file") {
		t.Errorf("want a failure that names the module, got %v", err)
	}
	shell(t, dir, "test ! -e dist")
}

// The steps accumulate. An untagged commit gets a Go pseudo-version, with the commit's time and hash, that sorts after
// the last tag. smallCheckout fixes the time of the first commit.
func TestDistVersionsFromGit(t *testing.T) {
	dir := smallCheckout(t)
	for _, step := range []struct{ change, want string }{
		{"true", `^v0\.0\.0-20260102030405-[0-9a-f]{12}$`},
		{"git tag v1.2.3-rc1; git commit -qm next --allow-empty", `^v1\.2\.3-rc1\.0\.\d{14}-[0-9a-f]{12}$`},
		{"git tag v1.2.3", `^v1\.2\.3$`},
		{"echo >>README.md", `\+dirty$`},
		{"git commit -qam next", `^v1\.2\.4-0\.\d{14}-[0-9a-f]{12}$`},
	} {
		got := shell(t, dir, step.change+"; "+buildRelease+" >&2; .cache/release/linux/*/troupe 2>&1")
		if !regexp.MustCompile(step.want).MatchString(got) {
			t.Errorf("after %q the program reports %q, want %s", step.change, got, step.want)
		}
	}
	checkReproducible(t, dir)
}
