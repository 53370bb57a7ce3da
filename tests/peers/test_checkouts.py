"""Copy other projects' packages beside a script, so that they count as its own modules, whose state is sent."""

import shutil
from contextlib import nullcontext

import pytest
from tests.cluster.running import script
from tests.mirror.refusals import refused

# For each module, an expression that fills its package's caches and registries.
USES = {
    "dateutil.parser": "it.parse('2020-1-2 3:4 UTC')",
    "docutils.core": "it.publish_doctree('*a* :math:`x`')",
    "jinja2": "it.Template('{{ a | upper }}').render(a='x')",
    "mpmath": "it.zeta(3)",
    "pygments.lexers": "list(it.get_lexer_by_name('python').get_tokens('def f(): 1'))",
    "pyparsing": "it.ParserElement.enable_packrat(), it.Word(it.nums)[...].parse_string('1 2')",
    "sqlalchemy": "it.create_engine('sqlite://').connect().execute(it.select(it.literal(1))).scalar()",
}
# These call `id` when they are imported, and the script has changed their state, so a copy could be wrong.
REFUSED = ["pyparsing", "sqlalchemy"]


@pytest.mark.parametrize("module", USES)
def test_a_call_gets_the_scripts_result_after_the_script_has_used_the_package(tmp_path, module):
    package = pytest.importorskip(module.partition(".")[0])
    shutil.copytree(package.__path__[0], tmp_path / package.__name__)
    text = f"""
        import {module} as it, tasksprint
        def use(): return str(({USES[module]})), it.__file__
        wanted = use()
        with tasksprint.Executor(1) as ex:
            print(ex.submit(use).result() == wanted, wanted[1])
    """
    with refused(module, 'pass state="spawn"') if module in REFUSED else nullcontext():
        done = script(tmp_path, text)
        assert done.stdout.startswith(f"True {tmp_path}") and done.stderr == ""
