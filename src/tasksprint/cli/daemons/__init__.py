"""Commands that run the long-lived processes: `coordinator`, `client` and `service`.

A daemon that joins with a token keeps trying for 30 seconds, because a coordinator may be busy or still starting. It
exits at once if the token is rejected.
"""
