package catalog

// The next steps that are long, or that several codes or variants share.
const (
	checkHost              = `Check that the node's host is running and connected, and run "troupe doctor" on it. "troupe why -A" shows what is down meanwhile.`
	checkNode              = `An administrator must run "troupe doctor" on the node. "troupe why -A" shows what is down meanwhile.`
	inspectActors          = `An administrator can inspect the component with "troupe actors -A" and the agent's log.`
	inspectCall            = `Check what the call waits for, such as a volume's server, a hook's command or the node's disk. An administrator can run "troupe actors --hot", and "troupe doctor" on the node.`
	installCloudController = "An administrator must install the cloud's controller manager, or read its log."
	readPreviousLog        = `Read the whole log of the failed run with "troupe logs {target} --previous".`
	repairCNI              = `An administrator must install the network add-on, or repair the node's CNI configuration or plugins; "troupe doctor" on the node checks their files.`
	satisfyAdmission       = "Create or change the object that the error names, or adapt the pod template to it."
	unblockProcess         = `An administrator must find the process in the state D with "ps -eo pid,stat,wchan,cmd" on the pod's node, and repair what it waits for, such as a frozen file system, a disk or a storage server. If that is not possible, only a reboot ends the process.`
)
