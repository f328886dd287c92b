package compose

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

func newPull(o *options) *cobra.Command {
	u := &up{pull: pullAlways, onlyPulls: true}
	var quiet bool
	cmd := &cobra.Command{
		Use:   "pull [SERVICE...]",
		Short: "Pull the images of a Compose project",
		Long: templates.LongDesc(`
			Pull the images of all services, or of the named ones. The services keep their current images
			until the next "troupe compose up". An image that was built, pushed or loaded stays as it is.`),
		Example: templates.Examples(`
			# Update a project to the latest images of its tags
			troupe compose pull && troupe compose up`),
		RunE: interruptible(func(ctx context.Context, services []string) (err error) {
			if quiet {
				o.Out = io.Discard
			}
			if u.file, err = o.load(ctx, services); err != nil {
				return err
			}
			if u.target, err = o.connect(ctx, u.file.Name, pullTimeout); err != nil {
				return err
			}
			defer u.client.Close()
			return u.pullImages(ctx, services)
		}),
	}
	cmd.Flags().BoolVarP(&quiet, "quiet", "q", false, "Print only warnings and errors")
	cmd.Flags().BoolVar(&u.withRegistryAuth, "with-registry-auth", false, `Use the credentials of "docker login"; only "up" stores them`)
	return cmd
}

const pullTimeout = 6 * time.Hour

func (u *up) pullImages(ctx context.Context, names []string) (err error) {
	if u.plan, err = u.planProject(ctx); err != nil {
		return err
	}
	named := filter(u.plan.Services, func(s convert.Service) bool { return len(names) == 0 || slices.Contains(names, s.Name) })
	u.plan.Services = filter(named, func(s convert.Service) bool {
		config := u.file.Services[s.Name]
		forbidsPull := config.PullPolicy == types.PullPolicyNever || config.PullPolicy == types.PullPolicyBuild
		return config.Image != "" && !forbidsPull
	})
	if err := u.planRegistryAuth(ctx); err != nil {
		return err
	}
	_, isNew, err := u.checkNamespace(ctx)
	if err != nil {
		return err
	}
	if err := u.resolveImages(ctx, isNew); err != nil {
		return err
	}
	for _, s := range named {
		switch image, resolved := u.images[s.Name]; {
		case u.imageErrors[s.Name] != nil:
			cause, _, _ := strings.Cut(u.imageErrors[s.Name].Error(), "\n")
			u.warn("%s", cause)
			u.report(`%s: skipped, because its image cannot be pulled: "up --build" builds it`, s.Name)
		case !resolved:
			u.report("%s: skipped, because its image is built or never pulled", s.Name)
		case image.pin.Imported:
			u.report("%s: skipped, because %s was pushed or loaded", s.Name, image.pin.Name)
		default:
			u.report("%s: pulled %s", s.Name, image.pin.Name)
		}
	}
	return nil
}

// pullFlag is the value of --pull. Any other value than these three leaves the choice to pull_policy.
type pullFlag string

const (
	pullAlways  pullFlag = "always"
	pullMissing pullFlag = "missing"
	pullNever   pullFlag = "never"
)

var pullPolicies = map[pullFlag]corev1.PullPolicy{pullAlways: corev1.PullAlways, pullMissing: corev1.PullIfNotPresent, pullNever: corev1.PullNever}

// Set implements pflag.Value.
func (f *pullFlag) Set(text string) error {
	*f = pullFlag(text)
	if pullPolicies[*f] == "" && text != "policy" { // Docker's name for the default
		return errors.New("use always, missing or never")
	}
	return nil
}

// String implements pflag.Value.
func (f *pullFlag) String() string { return string(*f) }

// Type implements pflag.Value.
func (*pullFlag) Type() string { return "policy" }

// pullPolicyOf returns when a service's tag is pulled. maxAge is that of a pull_policy such as "daily", or 0.
func (u *up) pullPolicyOf(s convert.Service) (_ corev1.PullPolicy, maxAge time.Duration) {
	if policy, ok := pullPolicies[u.pull]; ok {
		return policy, 0
	}
	_, maxAge, _ = u.file.Services[s.Name].GetPullPolicy() // the translation has warned of an error
	return templateOf(s.Workload).Spec.Containers[0].ImagePullPolicy, maxAge
}
