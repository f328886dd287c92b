package apiservertest_test

import (
	"runtime"
	"testing"
	"weak"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

// A server takes about 5 MiB, and a package's tests start hundreds.
func TestAStoppedServerIsFreed(t *testing.T) {
	var server weak.Pointer[apiserver.Server]
	var finished *testing.T // package testing keeps that of a parallel test
	defer func() { runtime.KeepAlive(finished) }()
	t.Run("serve", func(t *testing.T) {
		finished = t
		s := apiservertest.StartControl(t, nil)
		must.Get(s.Client("").CoreV1().ConfigMaps("default").Create(t.Context(), configMap("a", "1"), metav1.CreateOptions{}))(t)
		server = weak.Make(s.API)
	})
	must.Eventually(t, timeout, "the server is freed", func() bool {
		runtime.GC()
		return server.Value() == nil
	})
}
