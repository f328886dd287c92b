package pod_test

import (
	"testing"

	"github.com/troupe-sh/troupe/runtime/pod"
)

func TestAMirrorNeverGetsDockerHubsLogin(t *testing.T) {
	keys, err := pod.ParseKeyring([]byte(`{"auths": {"https://index.docker.io/v1/": {"username": "hub", "password": "h"}, "cache": {"username": "robot", "password": "r"}}}`))
	if err != nil {
		t.Fatal(err)
	}
	for host, want := range map[string]string{"cache": "robot", "other": "", "mirror.test": ""} {
		if got := keys.MirrorLogin(host + "/library/app").Username; got != want {
			t.Errorf("%s gets the login %q, want %q", host, got, want)
		}
	}
}
