package probe

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-base/version"
	httpprobe "k8s.io/kubernetes/pkg/probe/http"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Hook runs a postStart or preStop hook. Only ctx limits its duration. The error messages are kubelet's.
func (p *Prober) Hook(ctx context.Context, t pod.Target, h *corev1.LifecycleHandler) error {
	failed := func(what string, err error) error {
		return fmt.Errorf("%s for Container %q in Pod %q failed - error: %w", what, t.Container.Name, pod.Format(t.Pod), err)
	}
	switch {
	case h.Exec != nil:
		if text, err := p.Command(ctx, t.ID, h.Exec.Command); err != nil {
			return fmt.Errorf("%w, message: %q", failed(fmt.Sprintf("Exec lifecycle hook (%v)", h.Exec.Command), err), text)
		}
		return nil
	case h.HTTPGet != nil:
		if err := runHTTPHook(ctx, t, h.HTTPGet); err != nil {
			return failed(fmt.Sprintf("HTTP lifecycle hook (%s)", h.HTTPGet.Path), err)
		}
		return nil
	case h.Sleep != nil:
		select {
		case <-time.After(time.Duration(h.Sleep.Seconds) * time.Second):
			return nil
		case <-ctx.Done():
			return failed(fmt.Sprintf("Sleep lifecycle hook (%d)", h.Sleep.Seconds), errors.New("container terminated before sleep hook finished"))
		}
	}
	// As in Kubernetes, the API accepts a tcpSocket hook, but it cannot run.
	return fmt.Errorf("cannot run handler: invalid handler: %v", h)
}

// Command runs a command in a container, and returns the start of its output. A nonzero exit code is an error.
func (p *Prober) Command(ctx context.Context, id string, words []string) (string, error) {
	var out output
	code, err := p.runtime.Exec(ctx, id, container.ExecSpec{Command: words, Stdout: &out, Stderr: &out})
	if err == nil && code != 0 {
		err = fmt.Errorf("command '%s' exited with %d: %s", strings.Join(words, " "), code, out.String())
	}
	return out.String(), err
}

// hookClient sends HTTP hooks. It does not verify certificates, and any response counts as success.
var hookClient = &http.Client{
	Transport:     &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true, MaxResponseHeaderBytes: maxHeaderBytes},
	CheckRedirect: httpprobe.RedirectChecker(false), // follows no redirect to another host
}

// newRequest builds the request as kubelet does. It completes the User-Agent, whose version is linked only into
// Kubernetes' own binaries.
func newRequest(action *corev1.HTTPGetAction, t pod.Target, purpose string) (*http.Request, error) {
	r, err := httpprobe.NewRequestForHTTPGetAction(action, t.Container, t.Addr, purpose)
	if err == nil && r.UserAgent() == "kube-"+purpose+"/." {
		r.Header.Set("User-Agent", "kube-"+purpose+"/"+version.DefaultKubeBinaryVersion)
	}
	return r, err
}

// runHTTPHook sends a hook's request. It falls back to HTTP if an HTTPS request gets a plain HTTP response.
func runHTTPHook(ctx context.Context, t pod.Target, action *corev1.HTTPGetAction) error {
	r, err := newRequest(action, t, "lifecycle")
	if err != nil {
		return err
	}
	err = sendHook(r.WithContext(ctx))
	if err != nil && strings.Contains(err.Error(), "server gave HTTP response to HTTPS client") {
		plain := r.Clone(ctx)
		plain.URL.Scheme = "http"
		plain.Header.Del("Authorization")
		if sendHook(plain) == nil {
			return nil
		}
	}
	return err
}

func sendHook(r *http.Request) error {
	response, err := hookClient.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(response.Body, outputMax)) // the response is ignored
	return nil
}
