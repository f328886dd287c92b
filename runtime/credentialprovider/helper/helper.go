// Package helper runs Kubernetes' credential provider library for one plugin, in a process that
// package credentialprovider starts.
package helper

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/metrics"
	"time"

	"github.com/go-logr/logr"
	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
	configv1 "k8s.io/kubelet/config/v1"
	"k8s.io/kubernetes/pkg/credentialprovider/plugin"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/credentialprovider"
)

const (
	maxHeap        = 128 << 20 // only a plugin's output makes the heap grow that far
	heapCheckEvery = 10 * time.Millisecond
	maxError       = 64 << 10
)

// Validate checks a configuration and its plugins as kubelet does. It registers them with the
// library, so a process can call it only once.
func Validate(config, binDir string) error {
	if _, err := credentialprovider.Load(config, binDir, nil); err != nil {
		return err
	}
	binDir, err := filepath.Abs(binDir)
	if err != nil {
		return err
	}
	return plugin.RegisterCredentialProviderPlugins(config, binDir, nil, nil) // nil: no service account tokens
}

// Serve handles the agent's requests. When the agent exits, it kills this process's group.
func Serve(agent io.ReadWriter) error {
	var setup credentialprovider.Setup
	requests, responses := json.NewDecoder(agent), json.NewEncoder(agent)
	if err := requests.Decode(&setup); err != nil {
		return err
	}
	failures := make(errorSink, 1)
	klog.SetLogger(logr.New(failures))
	repositories := make(chan string)
	go func() { // also reads during a lookup, so that a plugin that hangs does not outlive the agent
		defer close(repositories)
		for repository := ""; requests.Decode(&repository) == nil; {
			repositories <- repository
		}
		_ = unix.Kill(-os.Getpid(), unix.SIGKILL) // fails if this process leads no group
	}()
	invalid := register(setup)
	for repository := range repositories {
		response := credentialprovider.Response{Fatal: true}
		if invalid != nil {
			response.Error = invalid.Error()
		} else {
			response = lookUp(repository, failures)
		}
		if err := responses.Encode(response); err != nil {
			return err
		}
	}
	return nil
}

// register passes the provider to the library, which reads only files. The file is in memory,
// because the provider's environment can contain secrets.
func register(setup credentialprovider.Setup) error {
	fd, err := unix.MemfdCreate("config", unix.MFD_CLOEXEC)
	if err != nil {
		return err
	}
	file := os.NewFile(uintptr(fd), "config")
	defer file.Close()
	if err := json.NewEncoder(file).Encode(configv1.CredentialProviderConfig{
		TypeMeta:  metav1.TypeMeta{APIVersion: configv1.SchemeGroupVersion.String(), Kind: "CredentialProviderConfig"},
		Providers: []configv1.CredentialProvider{setup.Provider},
	}); err != nil {
		return err
	}
	return plugin.RegisterCredentialProviderPlugins(fmt.Sprintf("/proc/self/fd/%d", fd), setup.BinDir, nil, nil)
}

// lookUp returns the plugin's credentials for a repository. The library holds the plugin's output in memory, so lookUp
// watches the heap meanwhile. Above maxHeap it returns a Fatal response, which makes the agent replace this process.
func lookUp(repository string, failures errorSink) credentialprovider.Response {
	done := make(chan credentialprovider.Response, 1)
	go func() {
		var r credentialprovider.Response
		keyring := plugin.NewExternalCredentialProviderDockerKeyring("", "", "", "") // for no particular pod or service account
		found, _ := keyring.Lookup(repository)
		for _, f := range found {
			r.Auths = append(r.Auths, container.Auth{Username: f.Username, Password: f.Password})
		}
		select {
		case err := <-failures:
			r.Error = err.Error()
			if len(r.Error) > maxError { // the cause is first, and the plugin's message last
				r.Error = r.Error[:maxError/2] + "\n" + r.Error[len(r.Error)-maxError/2:]
			}
		default:
		}
		done <- r
	}()
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	for tick := time.Tick(heapCheckEvery); ; {
		select {
		case r := <-done:
			return r
		case <-tick:
			metrics.Read(heap)
			if heap[0].Value.Uint64() > maxHeap {
				return credentialprovider.Response{Error: credentialprovider.TooMuchOutput, Fatal: true}
			}
		}
	}
}

// errorSink is a [logr.LogSink] that receives a plugin's failure, which the library logs and does not return.
type errorSink chan error

func (errorSink) Init(logr.RuntimeInfo)            {}
func (errorSink) Enabled(int) bool                 { return false }
func (errorSink) Info(int, string, ...any)         {}
func (s errorSink) WithValues(...any) logr.LogSink { return s }
func (s errorSink) WithName(string) logr.LogSink   { return s }

func (s errorSink) Error(err error, _ string, _ ...any) {
	if err != nil && len(s) == 0 {
		s <- err
	}
}
