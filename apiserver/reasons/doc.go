// Package reasons implements "troupe why": the gRPC service of messages/why.proto, and the problems that notifications
// and metrics report.
//
// An explanation is a tree of [messages.Reason]. Each has a subject, a state, a severity, a code and a text, and lists
// its causes, worst first. Its notes give context that is not known to be a cause.
//
// # How an object is explained
//
//  1. The actor that manages the object reports what it is waiting for. Its answer can refer to other objects and
//     actors, on any node, which are queried in turn (walk.go).
//  2. An actor knows only its own waiting, so rules add the failures that show in statuses, Events, specs, sockets and
//     logs. They examine each object of the tree, from the leaves up (diagnosis.go).
//  3. Package judge weighs the findings. It limits severities by the outcome for the app's users, and each reason
//     inherits the highest severity of its causes.
//  4. Credentials are masked (package masking), and what the user cannot read is removed ([view.View.Authorize]).
//
// A list cannot afford that for every object. It first screens them: it runs only the rules marked [rule.Cheap], as if
// each actor had reported nothing wrong. It then explains the suspects, and a limited number of objects whose failures
// cannot show in stored state, such as Services (screening.go).
//
// # Stages
//
// A rule is a pure function from a [view.View] and an object to findings. The view authorizes each read, package graph
// has the edges between objects, and package rules lists the rules. Each rule belongs to one stage:
//
//	stage    runs for                         purpose
//	Answer   each answer about an object      corrects the answer before its causes are queried
//	Find     each object of the tree          finds the failures that no actor reports
//	Explain  each object of the tree          adds evidence and further causes to those failures
//	Root     the root of the tree             finds what cannot cause another object's failure
//	Hint     the root, if a person asks       finds signs of a mistake that a working app can have too
//	         about one object or namespace
//	Context  the root, if a person asks       adds notes, such as the last change
//	         about one object
//
// A rule sees the results of earlier stages in [view.View.Reason], but none of its own stage. Before Find, the failures
// that nodes measure of the object are added as causes (observations.go). Screening runs Find, Explain and Root.
//
// Two things silence a rule. From Find to Hint, it is skipped for an object that is being deleted or whose status is
// unknown, unless it is marked [rule.Always]. In any stage, its findings are dropped if the view refused it a read,
// because an unreadable object looks like a missing one.
//
// # Findings
//
// A rule never changes the explanation. It returns findings, which this package applies:
//
//   - [rule.Causes] adds causes, and [rule.First] puts them ahead of equally severe ones. [rule.Notes] adds notes.
//   - [rule.Follow] explains other objects, and makes causes of the worst few. [rule.FollowProblems],
//     [rule.FollowSuspects] and [rule.OnlyIf] select more narrowly. [rule.Attribute] names the object behind a known
//     failure without raising its severity.
//   - [rule.Continue], [rule.Detail] and [rule.Quote] add to a reason's sentence, details and log lines.
//   - [rule.Restate] overwrites fields of a reason. [rule.Reword], [rule.Classify] and [rule.Reclassify] are its short
//     forms. [rule.Replace] exchanges an actor's whole answer, and [rule.Supersede] removes a cause.
//   - [rule.ExamineIf] and [rule.ExamineLast] report nothing, but make screening select the object.
//
// Causes and references carry a [rule.Summary]. If the object's actor reported nothing wrong, the summary of the worst
// cause supplies the object's code, and continues its sentence after ", but".
//
// The stage Answer applies only the findings that change a reason. A rule of the stage Context must return only
// [rule.Notes].
//
// rules/agentrestarts.go is a short example.
package reasons
