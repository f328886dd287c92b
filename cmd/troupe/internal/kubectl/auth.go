package kubectl

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	"k8s.io/component-helpers/auth/rbac/reconciliation"
	"k8s.io/kubectl/pkg/cmd/auth"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
)

// NewAuth is kubectl's auth. Its reconcile subcommand reads through a [reconcileVisitor].
func NewAuth(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	parent := auth.NewCmdAuth(f, streams)
	cmd, _, err := parent.Find([]string{"reconcile"})
	cmdutil.CheckErr(err)

	o := auth.NewReconcileOptions(streams) // NewCmdAuth does not expose its own
	cmd.ResetFlags()
	o.PrintFlags.AddFlags(cmd)
	cmdutil.AddFilenameOptionFlags(cmd, o.FilenameOptions, "with the roles and bindings to reconcile")
	cmdutil.AddDryRunFlag(cmd)
	cmd.Flags().BoolVar(&o.RemoveExtraPermissions, "remove-extra-permissions", false, "Remove permissions from a role if its manifest does not list them")
	cmd.Flags().BoolVar(&o.RemoveExtraSubjects, "remove-extra-subjects", false, "Remove subjects from a binding if its manifest does not list them")
	cmd.Run = func(cmd *cobra.Command, args []string) {
		cmdutil.CheckErr(o.Complete(cmd, f, args))
		cmdutil.CheckErr(o.Validate())
		namespace, _, err := f.ToRawKubeConfigLoader().Namespace()
		cmdutil.CheckErr(err)
		o.Visitor = reconcileVisitor{objects: o.Visitor, options: o, namespace: namespace}
		cmdutil.CheckErr(o.RunReconcile())
	}
	return parent
}

// reconcileVisitor corrects two faults of kubectl's reconcile: it applies no default
// namespace, and it panics instead of reporting an error about a binding.
type reconcileVisitor struct {
	objects   resource.Visitor
	options   *auth.ReconcileOptions
	namespace string
}

// Visit implements [resource.Visitor].
func (v reconcileVisitor) Visit(reconcile resource.VisitorFunc) error {
	return v.objects.Visit(func(info *resource.Info, err error) error {
		if err != nil {
			return err
		}
		rbac := v.options.RBACClient
		switch obj := info.Object.(type) {
		case *rbacv1.Role:
			obj.Namespace = cmp.Or(obj.Namespace, v.namespace)
		case *rbacv1.RoleBinding:
			obj.Namespace = cmp.Or(obj.Namespace, v.namespace)
			client := reconciliation.RoleBindingClientAdapter{Client: rbac, NamespaceClient: v.options.NamespaceClient.Namespaces()}
			return v.visitBinding(reconcile, info, reconciliation.RoleBindingAdapter{RoleBinding: obj}, client)
		case *rbacv1.ClusterRoleBinding:
			client := reconciliation.ClusterRoleBindingClientAdapter{Client: rbac.ClusterRoleBindings()}
			return v.visitBinding(reconcile, info, reconciliation.ClusterRoleBindingAdapter{ClusterRoleBinding: obj}, client)
		}
		return reconcile(info, nil)
	})
}

// visitBinding calls reconcile. If that panics, kubectl has discarded an error, so the
// reconciliation, which is idempotent, is repeated to obtain the error.
func (v reconcileVisitor) visitBinding(reconcile resource.VisitorFunc, info *resource.Info, binding reconciliation.RoleBinding, client reconciliation.RoleBindingModifier) (err error) {
	defer func() {
		if recover() == nil {
			return
		}
		again := reconciliation.ReconcileRoleBindingOptions{
			RoleBinding: binding, Client: client, Confirm: !v.options.DryRun, RemoveExtraSubjects: v.options.RemoveExtraSubjects,
		}
		_, err = again.Run()
		err = cmp.Or(err, fmt.Errorf("binding %s failed once and then succeeded: run the command again to verify it", binding.GetName()))
	}()
	return reconcile(info, nil)
}
