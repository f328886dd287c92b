package ctrd

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/typeurl/v2"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/troupe-sh/troupe/runtime/container"
)

// healthcheckExtension of a container record holds [container.Spec.Healthcheck] as JSON. A label is too small.
const healthcheckExtension = "troupe.healthcheck"

// imageHealthcheck reads Docker's addition to an image's configuration. It returns nil if that is missing, disabled
// or malformed.
func imageHealthcheck(config []byte) *container.Healthcheck {
	var image struct {
		Config struct {
			Shell       []string
			Healthcheck struct {
				Test              []string
				Interval, Timeout time.Duration
				Retries           int
			}
		}
	}
	if json.Unmarshal(config, &image) != nil || len(image.Config.Healthcheck.Test) < 2 {
		return nil
	}
	h, shell := image.Config.Healthcheck, image.Config.Shell
	switch form := h.Test[0]; {
	case form == "CMD":
		shell = nil
	case form != "CMD-SHELL":
		return nil
	case len(shell) == 0:
		shell = []string{"/bin/sh", "-c"}
	}
	return &container.Healthcheck{Command: slices.Concat(shell, h.Test[1:]), Interval: h.Interval, Timeout: h.Timeout, Retries: h.Retries}
}

// extensions returns the extensions of the container's record.
func (p *plan) extensions() map[string]typeurl.Any {
	if p.Healthcheck == nil {
		return nil
	}
	value, _ := json.Marshal(p.Healthcheck) // strings and integers always encode
	return map[string]typeurl.Any{healthcheckExtension: &anypb.Any{TypeUrl: healthcheckExtension, Value: value}}
}

func storedHealthcheck(c containers.Container) (h *container.Healthcheck) {
	if stored := c.Extensions[healthcheckExtension]; stored == nil || json.Unmarshal(stored.GetValue(), &h) != nil {
		return nil
	}
	return h
}
