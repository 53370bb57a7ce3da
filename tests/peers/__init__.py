"""Third-party programs that TaskSprint is tested against.

They are GNU parallel, two Bitcoin nodes, Bitcoin Core's validation library, an S3 server, and the test suites of other
projects. A test that needs a download belongs to the tier `slow` or `faults`, so that a first run downloads nothing.
Each program is downloaded on first use into a cache directory outside the repository, and the test fails if the
download does. All servers listen only on 127.0.0.1.
"""
