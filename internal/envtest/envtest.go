// Package envtest keeps tests apart from the environment of the user who runs them, which can hold
// the credentials of a real cluster, Consul server or cloud account. Privileged tests get the same
// protection, and namespaces of their own, from the script test/isolate.
package envtest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
)

const (
	// cleanVariable marks a clean environment, so that a test binary that starts itself again
	// keeps the variables that the test has set.
	cleanVariable = "TROUPE_TEST_CLEAN"
	// runVariable is the ID that test/isolate gives a run.
	runVariable = "TROUPE_TEST_RUN"
)

var keptVariables = regexp.MustCompile(`^(PATH|TERM|TMPDIR|GO[A-Z0-9]+|CGO_.*|SSL_CERT_.*|TROUPE_TEST_.*|PUBLISHED_MANIFESTS)$`)

// Run runs a package's tests with an empty home directory and with only the variables that the Go
// toolchain and the tests need. It returns the exit code.
//
//	func TestMain(m *testing.M) { os.Exit(envtest.Run(m)) }
func Run(m interface{ Run() int }) int {
	if Isolated() || os.Getenv(cleanVariable) != "" {
		return m.Run()
	}
	home, err := os.MkdirTemp("", "home")
	if err == nil {
		defer os.RemoveAll(home)
		err = clean(home)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "clean the environment of the tests:", err)
		return 1
	}
	return m.Run()
}

func clean(home string) error {
	set, err := goDirectories()
	if err != nil {
		return err
	}
	set["HOME"], set[cleanVariable] = home, "1"
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); !keptVariables.MatchString(name) {
			err = errors.Join(err, os.Unsetenv(name))
		}
	}
	for name, value := range set {
		err = errors.Join(err, os.Setenv(name, value))
	}
	return err
}

// goDirectories returns the Go settings whose defaults are in the real home directory.
func goDirectories() (map[string]string, error) {
	settings := map[string]string{}
	out, err := exec.Command("go", "env", "-json", "GOENV", "GOPATH", "GOCACHE").Output()
	switch {
	case errors.Is(err, exec.ErrNotFound): // the test binary was built on another host
		return settings, nil
	case err != nil:
		return nil, fmt.Errorf("go env: %w", err)
	}
	err = json.Unmarshal(out, &settings)
	return settings, err
}

// Isolated reports whether the process runs under test/isolate.
func Isolated() bool { return os.Getenv(runVariable) != "" }

var names atomic.Int64

// UniqueName returns a name that no other test on the host uses, also in another PID namespace.
// test/isolate removes the cgroups that have such a name.
func UniqueName() string {
	return fmt.Sprintf("lab-%s-%d-%d", cmp.Or(os.Getenv(runVariable), "0"), os.Getpid(), names.Add(1))
}
