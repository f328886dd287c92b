package kubectl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/scheme"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/sdk"
)

// These annotations let an interrupted update resume. The first four are those of kubectl up to 1.17.
// pendingSpecAnnotation holds the new spec on the old controller during the final rename.
const (
	sourceIDAnnotation         = "kubectl.kubernetes.io/update-source-id"
	desiredReplicasAnnotation  = "kubectl.kubernetes.io/desired-replicas"
	originalReplicasAnnotation = "kubectl.kubernetes.io/original-replicas"
	nextControllerAnnotation   = "kubectl.kubernetes.io/next-controller-id"
	pendingSpecAnnotation      = "troupe.sh/rolling-update-becomes"
)

// rollingUpdate replaces one replication controller by another, a pod at a time.
type rollingUpdate struct {
	file, image, container, pullPolicy, labelKey string
	rollback                                     bool
	period, interval, timeout                    time.Duration // --update-period, --poll-interval and --timeout

	controllers sdk.Objects[*corev1.ReplicationController]
	pods        sdk.Objects[*corev1.Pod]
	out, errOut io.Writer
}

// NewRollingUpdate returns "troupe rolling-update".
func NewRollingUpdate(a *connection.Agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	u := &rollingUpdate{out: streams.Out, errOut: streams.ErrOut}
	cmd := &cobra.Command{
		Use:   "rolling-update OLD ([NEW] --image=IMAGE | -f FILE | [NEW] --rollback)",
		Short: "Replace a ReplicationController, one pod at a time",
		Long: templates.LongDesc(`
			Replace a ReplicationController with a new one, one pod at a time, as kubectl did until
			version 1.17. For Deployments, see "troupe rollout".

			The new controller is either read from a file or copied from the old one with another image.
			In a file, at least one label of the selector must have a different value than in the old
			controller.

			Each step adds one pod to the new controller, waits until that pod is ready, and removes one
			pod from the old controller. The old controller is deleted when it has no pods left. With
			--image and no new name, the new controller then takes the name of the old one.

			To resume an interrupted update, run the same command again. To revert it, use --rollback.`),
		Example: templates.Examples(`
			# Replace web-v1 with the controller in a file
			troupe rolling-update web-v1 -f web-v2.yaml

			# Change the image of web's pods
			troupe rolling-update web --image=web:v2

			# Roll back an update that is in progress
			troupe rolling-update web-v1 web-v2 --rollback`),
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := u.validateFlags(len(args)); err != nil {
				return err
			}
			for i, arg := range args {
				var err error
				if args[i], err = controllerName(arg); err != nil {
					return err
				}
			}
			namespace, enforce, err := f.ToRawKubeConfigLoader().Namespace()
			if err != nil {
				return err
			}
			var wanted *corev1.ReplicationController
			if u.file != "" {
				if wanted, err = readController(f, u.file, namespace, enforce); err != nil {
					return err
				}
			}
			c, err := a.Client()
			if err != nil {
				return err
			}
			defer c.Close()
			u.controllers = sdk.For[*corev1.ReplicationController](c).Namespace(namespace)
			u.pods = sdk.For[*corev1.Pod](c).Namespace(namespace)
			newName := ""
			if len(args) == 2 {
				newName = args[1]
			}
			return u.run(cmd.Context(), args[0], newName, wanted)
		},
	}
	flags := cmd.Flags()
	flags.StringVarP(&u.file, "filename", "f", "", "File with the new ReplicationController; - reads standard input")
	flags.StringVar(&u.image, "image", "", "Container image for the new ReplicationController")
	flags.StringVar(&u.container, "container", "", "With --image: the container to update, if the pods have several")
	flags.StringVar(&u.pullPolicy, "image-pull-policy", "", "Pull policy for the new image; required if --image is the image that the pods already use")
	flags.StringVar(&u.labelKey, "deployment-label-key", "deployment", "With --image: the label key that distinguishes old pods from new pods")
	flags.BoolVar(&u.rollback, "rollback", false, "Roll back an update that is in progress")
	flags.DurationVar(&u.period, "update-period", time.Minute, "Time to wait between steps of the update")
	flags.DurationVar(&u.interval, "poll-interval", 3*time.Second, "Time between checks of whether a step is complete")
	flags.DurationVar(&u.timeout, "timeout", 5*time.Minute, "Maximum time without progress before the command fails")
	return cmd
}

// controllerName accepts NAME and rc/NAME.
func controllerName(argument string) (string, error) {
	kind, name, hasKind := strings.Cut(argument, "/")
	if !hasKind {
		return argument, nil
	}
	if name == "" || !slices.Contains([]string{"rc", "replicationcontroller", "replicationcontrollers"}, strings.ToLower(kind)) {
		return "", fmt.Errorf(`%s is not a ReplicationController: update other workloads with "troupe set image" or "troupe apply"`, argument)
	}
	return name, nil
}

func (u *rollingUpdate) validateFlags(argCount int) error {
	modes := 0
	for _, given := range []bool{u.file != "", u.image != "", u.rollback} {
		if given {
			modes++
		}
	}
	switch {
	case modes != 1:
		return errors.New("rolling-update: specify exactly one of --filename, --image and --rollback")
	case u.file != "" && argCount > 1:
		return errors.New("rolling-update: with --filename, the new controller's name comes from the file")
	case u.labelKey == "":
		return errors.New("rolling-update: --deployment-label-key is empty")
	case u.interval <= 0:
		return fmt.Errorf("rolling-update: --poll-interval %s must be greater than 0", u.interval)
	}
	return nil
}

func readController(f cmdutil.Factory, file, namespace string, enforce bool) (*corev1.ReplicationController, error) {
	infos, err := f.NewBuilder().WithScheme(scheme.Scheme, corev1.SchemeGroupVersion).
		NamespaceParam(namespace).DefaultNamespace().
		FilenameParam(enforce, &resource.FilenameOptions{Filenames: []string{file}}).Flatten().Do().Infos()
	if err != nil {
		return nil, err
	}
	if len(infos) != 1 {
		return nil, fmt.Errorf("%s contains %d objects, expected one ReplicationController", file, len(infos))
	}
	rc, ok := infos[0].Object.(*corev1.ReplicationController)
	if !ok {
		return nil, fmt.Errorf("%s contains a %s, expected a ReplicationController", file, infos[0].Mapping.GroupVersionKind.Kind)
	}
	return rc, nil
}

// run starts, resumes or rolls back an update.
// wanted is the controller from --filename, or nil.
func (u *rollingUpdate) run(ctx context.Context, oldName, newName string, wanted *corev1.ReplicationController) error {
	old, err := u.controllers.Get(ctx, oldName, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if old.Annotations[pendingSpecAnnotation] != "" { // only the rename remains
		return u.rename(ctx, old)
	}
	name := newName
	switch {
	case wanted != nil:
		name = wanted.Name
	case name == "":
		name = old.Annotations[nextControllerAnnotation]
	}
	if name == oldName {
		return fmt.Errorf("the new controller has the same name as the old one, %s: choose another name", oldName)
	}
	var next *corev1.ReplicationController
	if name != "" {
		next, err = u.controllers.Get(ctx, name, metav1.GetOptions{})
		if errors.Is(err, sdk.ErrNotFound) {
			next, err = nil, nil
		}
		if err != nil {
			return err
		}
	}
	source := fmt.Sprintf("%s:%s", old.Name, old.UID)
	if next != nil && next.Annotations[sourceIDAnnotation] != source { // this also protects it from a rollback
		return fmt.Errorf("replicationcontroller %s exists and is not an update of %s: choose another name, or delete it", next.Name, old.Name)
	}
	if u.rollback {
		return u.rollBack(ctx, old, next, name)
	}
	if u.image != "" {
		if wanted, err = u.withImage(old, next, name); err != nil {
			return err
		}
		if old, err = u.labelOldController(ctx, old, wanted.Name); err != nil {
			return err
		}
	}
	if !labels.Conflicts(old.Spec.Selector, wanted.Spec.Selector) {
		return fmt.Errorf("the selectors of %s and %s can match the same pods: they must have a common label with different values", old.Name, wanted.Name)
	}
	if next == nil {
		if next, err = u.create(ctx, old, wanted, source); err != nil {
			return err
		}
		fmt.Fprintf(u.out, "Created %s\n", next.Name)
	} else {
		fmt.Fprintf(u.out, "Continuing update with existing controller %s.\n", next.Name)
	}
	if err := u.roll(ctx, old.Name, next.Name); err != nil {
		return err
	}
	if u.image != "" && newName == "" {
		return u.beginRename(ctx, old.Name, next.Name)
	}
	return u.finish(ctx, old.Name, next.Name)
}

// rollBack runs the update in reverse, up to the old controller's original replica count.
func (u *rollingUpdate) rollBack(ctx context.Context, old, next *corev1.ReplicationController, name string) error {
	original, err := strconv.Atoi(old.Annotations[originalReplicasAnnotation])
	switch {
	case next == nil && name == "":
		return fmt.Errorf("no update of %s is in progress", old.Name)
	case next == nil:
		return fmt.Errorf("there is no replicationcontroller %s to roll back from", name)
	case err != nil:
		return fmt.Errorf("no update of %s to %s is in progress: the original replica count is not recorded", old.Name, next.Name)
	}
	fmt.Fprintf(u.out, "Setting %q replicas to %d\n", old.Name, original)
	if err := u.annotate(ctx, old.Name, map[string]string{desiredReplicasAnnotation: strconv.Itoa(original)}); err != nil {
		return err
	}
	if err := u.roll(ctx, next.Name, old.Name); err != nil {
		return err
	}
	return u.finish(ctx, next.Name, old.Name)
}

// withImage returns a copy of old with the new image, or next if an update to that image is in progress.
func (u *rollingUpdate) withImage(old, next *corev1.ReplicationController, name string) (*corev1.ReplicationController, error) {
	rc := &corev1.ReplicationController{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: old.Namespace, Labels: old.Labels}, Spec: *old.Spec.DeepCopy()}
	containers := rc.Spec.Template.Spec.Containers
	index := 0
	if u.container != "" {
		index = slices.IndexFunc(containers, func(c corev1.Container) bool { return c.Name == u.container })
	} else if len(containers) > 1 {
		return nil, fmt.Errorf("the pods of %s have %d containers: specify one with --container", old.Name, len(containers))
	}
	if index < 0 {
		return nil, fmt.Errorf("the pods of %s have no container %s", old.Name, u.container)
	}
	if next != nil {
		pending := next.Spec.Template.Spec.Containers
		if index >= len(pending) {
			return nil, fmt.Errorf("an update of %s to %s, which has fewer containers, is in progress: resume it with -f, or use --rollback", old.Name, next.Name)
		}
		if pendingImage := pending[index].Image; pendingImage != u.image {
			return nil, fmt.Errorf("an update of %s to the image %s is in progress: resume it with --image=%s, or use --rollback", old.Name, pendingImage, pendingImage)
		}
		return next, nil
	}
	if containers[index].Image == u.image && u.pullPolicy == "" {
		return nil, fmt.Errorf("the pods of %s already use the image %s: specify --image-pull-policy to replace them anyway", old.Name, u.image)
	}
	containers[index].Image = u.image
	if u.pullPolicy != "" {
		containers[index].ImagePullPolicy = corev1.PullPolicy(u.pullPolicy)
	}
	hash := fingerprint(old.ResourceVersion, rc.Spec.Template)
	if rc.Name == "" {
		rc.Name = old.Name + "-" + hash
	}
	rc.Spec.Selector[u.labelKey] = hash
	rc.Spec.Template.Labels[u.labelKey] = hash
	return rc, nil
}

// fingerprint returns a short hash for use in a name or a label value.
func fingerprint(version string, template *corev1.PodTemplateSpec) string {
	sum := fnv.New32a()
	fmt.Fprint(sum, version)
	if err := json.NewEncoder(sum).Encode(template); err != nil {
		panic(fmt.Errorf("encode the pod template: %w", err))
	}
	return strconv.FormatUint(uint64(sum.Sum32()), 36)
}

// labelOldController adds the label u.labelKey to the old controller's template, pods and selector, so that
// it does not select the new pods. It also records the new controller's name.
func (u *rollingUpdate) labelOldController(ctx context.Context, old *corev1.ReplicationController, next string) (*corev1.ReplicationController, error) {
	value := fingerprint(string(old.UID), &corev1.PodTemplateSpec{}) + "-orig" // the same at each attempt
	old, err := u.controllers.Modify(ctx, old.Name, func(rc *corev1.ReplicationController) error {
		rc.Annotations = labels.Merge(rc.Annotations, map[string]string{nextControllerAnnotation: next})
		if rc.Spec.Selector[u.labelKey] == "" { // first the template, so that new pods have it
			rc.Spec.Template.Labels = labels.Merge(rc.Spec.Template.Labels, map[string]string{u.labelKey: value})
		}
		return nil
	})
	if err != nil || old.Spec.Selector[u.labelKey] != "" {
		return old, err
	}
	if err := u.waitFor(ctx, fmt.Sprintf("replicationcontroller %s to use its new template", old.Name), func() (bool, error) {
		now, err := u.controllers.Get(ctx, old.Name, metav1.GetOptions{})
		return err == nil && now.Status.ObservedGeneration >= old.Generation, err
	}); err != nil {
		return nil, err
	}
	all, err := u.pods.List(ctx, metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(metav1.SetAsLabelSelector(old.Spec.Selector))})
	if err != nil {
		return nil, err
	}
	for _, pod := range all.Items {
		if !metav1.IsControlledBy(pod, old) {
			continue
		}
		if _, err := u.pods.Modify(ctx, pod.Name, func(p *corev1.Pod) error {
			p.Labels = labels.Merge(p.Labels, map[string]string{u.labelKey: value})
			return nil
		}); err != nil && !errors.Is(err, sdk.ErrNotFound) {
			return nil, err
		}
	}
	return u.controllers.Modify(ctx, old.Name, func(rc *corev1.ReplicationController) error {
		rc.Spec.Selector = labels.Merge(rc.Spec.Selector, map[string]string{u.labelKey: value})
		return nil
	})
}

// create creates the new controller with zero replicas.
func (u *rollingUpdate) create(ctx context.Context, old, wanted *corev1.ReplicationController, source string) (*corev1.ReplicationController, error) {
	if wanted.Namespace != "" && wanted.Namespace != old.Namespace {
		return nil, fmt.Errorf("replicationcontroller %s is in namespace %s, but %s is in namespace %s", wanted.Name, wanted.Namespace, old.Name, old.Namespace)
	}
	desired := *old.Spec.Replicas
	if wanted.Spec.Replicas != nil {
		desired = *wanted.Spec.Replicas
	}
	next := wanted.DeepCopy()
	next.Annotations = labels.Merge(next.Annotations, map[string]string{desiredReplicasAnnotation: strconv.Itoa(int(desired)), sourceIDAnnotation: source})
	next.Spec.Replicas = new(int32)
	return u.controllers.Create(ctx, next, metav1.CreateOptions{})
}
