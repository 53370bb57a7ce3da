"""Sends a call the paths among its arguments that its machine lacks, at the moment at which it uses them.

    script                      observer                          worker
    lender  <--- questions ---  borrower, cache  <--- offers ---  ledger
            ---- answers ---->                   ---- loans --->

Before a call, the worker *offers* its observer the paths that the arguments name (`naming`). These are the *roots*. The
observer holds each system call that uses a path in a root which the machine lacks, asks the script, and puts the answer
into the worker's copy: first a placeholder, and the contents or a directory's names once they are needed. It mounts
the copy there if the path does not lead into it yet. A *loan* tells the worker of these entries, so that its comparison
finds what the call has changed. The entries are removed after the call, except for files that are open for writing.

Unlike a version, a loan shows a path as it is when it is used, as a process pool does. The script therefore answers
only after the changes of the futures among the arguments have arrived, and those calls do not pass such changes on.

Cached calls, the methods of actors and nested calls on other machines borrow nothing. A call that has borrowed runs its
nested calls itself, and one whose checkpoint has changes in a root starts again from its beginning.
"""
