"""Generated programs must give the same outcomes on `ProcessPoolExecutor`, a local Executor and a remote cluster.

`programs` generates them, `prelude` is what each begins with, and `comparison` runs them.
`python -m tests.differential --minutes 30` runs a campaign.
"""
